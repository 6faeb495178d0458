//! Parses `/proc/self/mountinfo`. Paths there can hold any byte, and some bytes are escaped.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

/// A line of the table of mounts.
#[derive(PartialEq, Eq, Debug)]
pub struct MountEntry {
    /// The major and the minor number, such as `8:1`.
    pub device: String,
    /// The directory of the file system that is mounted.
    pub root: PathBuf,
    /// The mount point.
    pub at: PathBuf,
    /// The type of the file system.
    pub kind: String,
    /// The device or other source that the file system names.
    pub source: String,
    /// The options of the file system, separated by commas.
    pub options: String,
}

/// The mounts in the order of the table. Lines of another form are skipped.
pub fn parse(table: &[u8]) -> impl Iterator<Item = MountEntry> {
    table.split(|byte| *byte == b'\n').filter_map(|line| {
        let fields = Vec::from_iter(line.split(|byte| *byte == b' '));
        let [_, _, device, root, at, rest @ ..] = &fields[..] else { return None };
        let [_, kind, source, options, ..] = &rest[rest.iter().position(|field| *field == b"-")?..] else {
            return None;
        };
        let [device, kind, source, options] =
            [device, kind, source, options].map(|field| unescape(field).to_string_lossy().into());
        Some(MountEntry { device, root: unescape(root), at: unescape(at), kind, source, options })
    })
}

/// Decodes a field of this table or of fstab, in which a backslash and three octal digits stand for a byte.
pub(crate) fn unescape(mut field: &[u8]) -> PathBuf {
    let mut bytes = Vec::new();
    while let [first, rest @ ..] = field {
        if *first == b'\\'
            && let Some((digits, after)) = rest.split_at_checked(3)
            && let Ok(digits) = str::from_utf8(digits)
            && let Ok(escaped) = u8::from_str_radix(digits, 8)
        {
            bytes.push(escaped);
            field = after;
        } else {
            bytes.push(*first);
            field = rest;
        }
    }
    OsString::from_vec(bytes).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_may_hold_any_byte_and_a_source_may_be_empty() {
        let table = b"nonsense - fuse\n22 21 0:51 /r\\011 /a\\040\xff\\134 rw shared:2 master:3 - fuse  rw,user_id=0\n";
        let at = OsString::from_vec(b"/a \xff\\".into()).into();
        let [device, kind, source, options] = ["0:51", "fuse", "", "rw,user_id=0"].map(String::from);
        assert_eq!(
            Vec::from_iter(parse(table)),
            [MountEntry { device, root: "/r\t".into(), at, kind, source, options }]
        );
    }
}
