//! The names of the files in a slot's directory and beside it, and which segment holds which address.

use crate::base::lsn::{Lsn, format};
use crate::engine::format::stripe::STRIPE;
use std::ffi::OsStr;
use std::fmt;

/// An upper bound on protection group numbers, even with the smallest group size.
const PGS_MAX: u64 = format::NUMBER_LIMIT / format::EXTENT;

/// The files of a slot's metadata record. The later ones are written while the earlier ones are locked.
pub const METADATA: [&str; 4] = ["metadata", "metadata-1", "metadata-2", "metadata-3"];
/// The file in an AZ that a process locks while it ships the log.
pub const BACKUP_LOCK: &str = "lock-backup";
/// The file in a directory that is to become an AZ, until a move has brought all of its slots there.
pub const MOVE_UNFINISHED: &str = "move-unfinished";
/// The secrets that `serve` keeps in an AZ. Their names end in `.new` while they are written.
pub const SECRETS: [&str; 3] = [PASSWORD, TOKEN_KEY, TLS_KEYS];
/// The file with the password that `serve` has generated.
pub const PASSWORD: &str = "password";
/// The file with the key with which `serve` signs tokens.
pub const TOKEN_KEY: &str = "token.key";
/// The file with the certificate authority and the certificate of `serve`.
pub const TLS_KEYS: &str = "tls.keys";
/// The file in a slot in which formats 3 to 5 stored the settings.
pub const OLD_SETTINGS: &str = "settings";

/// Whether this file of a slot belongs to its metadata record. A new file has a suffix until it is complete.
pub fn is_record_file(name: &str) -> bool {
    name.starts_with(METADATA[0])
}

/// Whether this file of a slot holds its metadata, in any format.
pub fn is_metadata(name: &str) -> bool {
    is_record_file(name) || name.trim_end_matches(".new") == OLD_SETTINGS
}

/// Whether this file of an AZ held metadata in formats 1 to 5.
pub fn is_old_side_file(name: &str) -> bool {
    let name = name.trim_end_matches(".new").trim_end_matches(".old");
    ["backup", "backup-ended", "backup-inventory", "fenced"].contains(&name)
        || ["condition-", "break-", "left-out-", "has-fork-"].iter().any(|start| name.starts_with(start))
}

/// Whether the volume itself puts a file of this name beside the slots of an AZ.
pub fn is_beside_slots(name: &str) -> bool {
    name == MOVE_UNFINISHED
        || name.starts_with("lock-")
        || SECRETS.contains(&name.trim_end_matches(".new"))
        || is_old_side_file(name)
}

/// Whether file systems or file managers create an entry of this name on their own, or it only keeps an empty directory
/// in a repository. A directory with only such entries counts as empty.
///
/// Trash and snapshot folders are included, because they hold only deleted or past data.
pub fn is_system_entry(name: impl AsRef<OsStr>) -> bool {
    const NAMES: [&str; 21] = [
        "lost+found",
        "aquota.user",
        "aquota.group",
        ".directory",
        ".zfs",
        ".snapshot",
        ".DS_Store",
        ".localized",
        ".fseventsd",
        ".metadata_never_index",
        ".Spotlight-V100",
        ".DocumentRevisions-V100",
        ".TemporaryItems",
        ".Trashes",
        "Thumbs.db",
        "desktop.ini",
        "$RECYCLE.BIN",
        "System Volume Information",
        "@eaDir",
        ".gitkeep",
        ".keep",
    ];
    // macOS keeps a file's attributes in `._NAME` where the file system has none.
    let is_known = |name: &str| NAMES.contains(&name) || name.starts_with("._") || name.starts_with(".Trash-");
    name.as_ref().to_str().is_some_and(is_known)
}

/// A file of a slot.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub enum FileName {
    /// The slot's copy of the protection group with this number. The byte at an LSN has the offset LSN mod PG size.
    Segment(u64),
    /// An opener has claimed this epoch. The file is empty.
    Claim(u64),
    /// The superblock of an epoch.
    Epoch(u64),
    /// The tail file of this epoch's opener: groups at the log's end that are not in the slot's segment yet.
    Tail(u64),
    /// Space that is freed when a full disk keeps the volume from opening.
    Reserve,
    /// The slot's fragments of this protection group. Each lies at the offset that its stripe has in the segment.
    Cold(u64),
    /// Its length is the number of the highest segment in which a superblock of this slot has proven log. Every copy of
    /// the volume has a file of this name, so the length shows which files were put there last (I103).
    LastSegment,
}

impl FileName {
    /// Returns `None` if `name` is not the name of a slot's file.
    pub fn parse(name: &str) -> Option<FileName> {
        match name {
            "reserve" => return Some(FileName::Reserve),
            "last-segment" => return Some(FileName::LastSegment),
            _ => (),
        }
        let (kind, number) = name.split_once('-')?;
        // Accept the number in a file name only in the form that `Display` writes: no sign, no extra leading zero, and
        // not above the limit.
        let decimal = || number.parse::<u64>().ok().filter(|n| n.to_string() == number && *n < format::NUMBER_LIMIT);
        let pg = || u64::from_str_radix(number, 16).ok().filter(|pg| format!("{pg:08x}") == number && *pg < PGS_MAX);
        match kind {
            "seg" => pg().map(FileName::Segment),
            "cold" => pg().map(FileName::Cold),
            "claim" => decimal().map(FileName::Claim),
            "epoch" => decimal().map(FileName::Epoch),
            "tail" => decimal().map(FileName::Tail),
            _ => None,
        }
    }

    /// The segment that holds `lsn`, and the offset in it.
    pub fn segment_of(lsn: Lsn, pg_size: u64) -> (FileName, u64) {
        ((FileName::Segment(lsn.0 / pg_size)), lsn.0 % pg_size)
    }

    /// The file and the offset of the slot's fragment of the stripe that holds `lsn`.
    pub fn fragment_of(lsn: Lsn, pg_size: u64) -> (FileName, u64) {
        (FileName::Cold(lsn.0 / pg_size), lsn.floor(STRIPE).0 % pg_size)
    }

    /// The protection group of a file that holds log.
    pub fn pg(self) -> Option<u64> {
        match self {
            FileName::Segment(pg) | FileName::Cold(pg) => Some(pg),
            _ => None,
        }
    }

    /// The first address of a protection group; none if it is above all addresses of a volume.
    pub fn begin_of(pg: u64, pg_size: u64) -> Option<Lsn> {
        pg.checked_mul(pg_size).filter(|at| *at < format::NUMBER_LIMIT).map(Lsn)
    }
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FileName::Segment(pg) => write!(f, "seg-{pg:08x}"),
            FileName::Cold(pg) => write!(f, "cold-{pg:08x}"),
            FileName::Claim(n) => write!(f, "claim-{n}"),
            FileName::Epoch(n) => write!(f, "epoch-{n}"),
            FileName::Tail(n) => write!(f, "tail-{n}"),
            FileName::Reserve => f.write_str("reserve"),
            FileName::LastSegment => f.write_str("last-segment"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_as_they_are_written() {
        for name in [
            FileName::Segment(0),
            FileName::Segment(0xABC),
            FileName::Segment(0xFFFF_FFFF),
            FileName::Segment(0x1_0000_0000),
            FileName::Segment(PGS_MAX - 1),
            FileName::Claim(7),
            FileName::Claim(format::NUMBER_LIMIT - 1),
            FileName::Epoch(1),
            FileName::Tail(30),
            FileName::Reserve,
            FileName::LastSegment,
        ] {
            assert_eq!(FileName::parse(&name.to_string()), Some(name));
        }
        for other in [
            "",
            "seg-1",
            "claim-07",
            "claim-+7",
            "claim-",
            "epoch",
            "lost+found",
            "seg-0000000A",
            "tail-x",
            "claim-13835058055282163712",
            "seg-3000000000",
            "seg-000000001",
            "seg-ffffffffffffffff",
        ] {
            assert_eq!(FileName::parse(other), None, "{other}");
        }
        assert_eq!(FileName::segment_of(Lsn(70 << 20), 64 << 20), (FileName::Segment(1), 6 << 20));
    }

    #[test]
    fn every_address_has_one_segment_and_one_offset() {
        let (small, usual, odd, largest) = (64 << 20, format::PG_DEFAULT, 192 << 20, format::PG_MAX);
        let far = [0, 1 << 46, 1 << 58, 1 << 62, 1 << 63, format::NUMBER_LIMIT - 1];
        for pg_size in [small, usual, odd, largest] {
            let borders = far.iter().map(|at| at / pg_size * pg_size);
            for border in borders {
                for at in [border.saturating_sub(1), border, border + 1, border + pg_size - 1, border + pg_size] {
                    let (name, offset) = FileName::segment_of(Lsn(at), pg_size);
                    let FileName::Segment(pg) = name else { panic!("{name}") };
                    assert!(offset < pg_size && i64::try_from(offset + format::FRAME).is_ok(), "{at}");
                    if at < format::NUMBER_LIMIT {
                        let begin = FileName::begin_of(pg, pg_size).unwrap();
                        assert_eq!((begin + offset, FileName::parse(&name.to_string())), (Lsn(at), Some(name)));
                    }
                }
                let of = |at| FileName::segment_of(Lsn(at), pg_size).0;
                assert!(border == 0 || of(border) > of(border - 1), "{border}: another file begins there");
            }
        }
        // The number of a stray file, which no address of the volume has.
        assert_eq!(FileName::begin_of(0xFFFF_FFFF, usual), None);
        assert_eq!(FileName::begin_of(PGS_MAX - 1, usual), None);
        assert_eq!(FileName::begin_of(PGS_MAX, small), None);
        assert!(FileName::begin_of(PGS_MAX - 1, small).is_some());
        // 64 TiB are 6,554 groups.
        assert_eq!(FileName::segment_of(Lsn((1 << 46) - 1), usual).0, FileName::Segment(6553));
    }
}
