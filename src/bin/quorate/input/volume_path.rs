//! The argument VOLUME: the one, two or three directories in which a volume lies.

use clap::builder::{OsStringValueParser, TypedValueParser, ValueParser, ValueParserFactory};
use quorate::{Placement, ask_disk};
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

/// A volume's directories, as they were named on the command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumePath(pub Placement);

impl ValueParserFactory for VolumePath {
    type Parser = ValueParser;

    fn value_parser() -> ValueParser {
        ValueParser::new(OsStringValueParser::new().try_map(|text| VolumePath::parse(&text)))
    }
}

impl VolumePath {
    /// The text, if it names a bucket and no directory.
    pub fn url(&self) -> Option<&str> {
        let [path] = self.0.paths() else { return None };
        let is_scheme = |(scheme, _): (&str, &str)| scheme.chars().all(|c| c.is_ascii_alphanumeric());
        path.to_str().filter(|text| text.split_once("://").is_some_and(is_scheme) && !path.exists())
    }

    /// Commas separate directories. `\,` is a comma in a name. A directory that exists under the whole text is meant by
    /// it, unless the text also names two or three directories.
    pub fn parse(text: &OsStr) -> Result<VolumePath, String> {
        let (paths, whole) = (split(text), VolumePath(Placement::new([text])));
        if paths.len() > 1 && whole.url().is_some() {
            return Ok(whole);
        }
        let hint = "specify one directory, or two or three separated by commas, each on its own disk";
        // The whole text leads through the disk of the first directory.
        let whole_path = PathBuf::from(text);
        let is_whole_directory = || ask_disk(&paths[0], move |_| whole_path.is_dir()) == Some(true);
        if paths.len() > 1 && is_whole_directory() && !(paths.len() <= 3 && paths.iter().all(|path| is_directory(path)))
        {
            return Ok(whole);
        }
        if paths.iter().any(|path| path.as_os_str().is_empty()) {
            return Err(format!("a directory name is missing: {hint}"));
        }
        if paths.len() > 3 {
            return Err(format!(
                "a volume has at most three directories, not {}: {hint}; write \\, for a comma in a name",
                paths.len()
            ));
        }
        Ok(VolumePath(Placement::new(paths)))
    }

    /// The argument that names this volume.
    pub fn to_argument(&self) -> OsString {
        let mut text = Vec::new();
        for (i, path) in self.0.paths().iter().enumerate() {
            if i > 0 {
                text.push(b',');
            }
            for byte in path.as_os_str().as_bytes() {
                if *byte == b',' {
                    text.push(b'\\');
                }
                text.push(*byte);
            }
        }
        OsString::from_vec(text)
    }

    /// The directories of the six slots, whether or not they exist.
    pub fn slots(&self) -> [PathBuf; 6] {
        self.0.slots()
    }
}

/// False also if its disk hangs.
pub fn is_directory(path: &Path) -> bool {
    ask_disk(path, Path::is_dir) == Some(true)
}

/// Whether a disk says that it has nothing at this path.
pub fn is_missing(path: &Path) -> bool {
    matches!(ask_disk(path, Path::try_exists), Some(Ok(false)))
}

/// The target of the symbolic link that `quorate replace` or `quorate move` put in the place of a directory.
pub fn link_target(directory: &Path) -> Option<PathBuf> {
    ask_disk(directory, Path::read_link)?.ok()
}

/// The path without links. None if it is missing, or if its disk hangs.
pub fn real_path(path: &Path) -> Option<PathBuf> {
    ask_disk(path, Path::canonicalize)?.ok()
}

fn split(text: &OsStr) -> Vec<PathBuf> {
    let mut paths = vec![Vec::new()];
    let mut bytes = text.as_bytes().iter().peekable();
    while let Some(byte) = bytes.next() {
        let is_escaped = *byte == b'\\' && bytes.next_if_eq(&&b',').is_some();
        match (paths.last_mut(), byte) {
            (Some(path), _) if is_escaped => path.push(b','),
            (Some(path), byte) if *byte != b',' => path.push(*byte),
            _ => paths.push(Vec::new()),
        }
    }
    paths.into_iter().map(|path| PathBuf::from(OsString::from_vec(path))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commas_separate_directories_unless_they_are_escaped() {
        let paths = |text: &[u8]| VolumePath::parse(OsStr::from_bytes(text)).map(|volume| volume.0.paths().to_vec());
        let expected = |paths: &[&[u8]]| Ok(paths.iter().map(|path| PathBuf::from(OsStr::from_bytes(path))).collect());
        assert_eq!(paths(b"/a"), expected(&[b"/a"]));
        assert_eq!(paths(b"/a,/b,c"), expected(&[b"/a", b"/b", b"c"]));
        assert_eq!(paths(b"/Doe\\, Jane"), expected(&[b"/Doe, Jane"]));
        assert_eq!(paths(b"a\\,1,b\\,2,caf\xe9"), expected(&[b"a,1", b"b,2", b"caf\xe9"]));
        assert_eq!(paths(b"a\\b"), expected(&[b"a\\b"]));
        assert!(paths(b"/nowhere/a,b,c,d").is_err() && paths(b"a,,b").is_err() && paths(b"").is_err());
    }

    #[test]
    fn a_volume_is_named_by_its_own_argument() {
        for text in ["/a", "/a,/b", "/a,/b,/c", "/nowhere/x\\,y", "a\\,1,b\\,2,c"] {
            let volume = VolumePath::parse(text.as_ref()).expect("a volume");
            assert_eq!(volume.to_argument(), text);
        }
    }
}
