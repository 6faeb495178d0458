//! Brings along the files that PostgreSQL's settings include, so that the server needs nothing from its old place.

use super::DatabaseImport;
use crate::cluster::error::ClusterError;
use crate::cluster::login::secret_files::{read_as, write_as};
use crate::cluster::server::child::output;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use std::process::Command;

/// PostgreSQL has the same limit.
const DEPTH_MAX: usize = 10;

/// Writes the copy's `postgresql.conf` from the old one, `config`. A file that is included from below its directory keeps its
/// name. The text of any other takes the place of the directive.
pub fn bring_along(import: &DatabaseImport<'_>, config: &Path) -> Result<(), ClusterError> {
    let text = rewritten(import, config, Some(&import.data()), 0)?;
    write_as(import.account, &import.data().join("postgresql.conf"), "077", &text)
}

/// The text for the copy of `file`. That lies in `new_directory`, or is a part of another file.
fn rewritten(
    import: &DatabaseImport<'_>,
    file: &Path,
    new_directory: Option<&Path>,
    depth: usize,
) -> Result<Vec<u8>, ClusterError> {
    if depth > DEPTH_MAX {
        return Err(ClusterError::new(format!("{}: its includes are nested too deeply", file.display())));
    }
    let old_directory = file.parent().unwrap_or(file);
    let mut text = Vec::new();
    for line in read_as(import.account, file)?.split_inclusive(|&byte| byte == b'\n') {
        let Some((keyword, named)) = directive(line) else {
            text.extend(line);
            continue;
        };
        let is_below = named.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
        let new_directory = new_directory.filter(|_| is_below);
        text.extend(new_directory.is_none().then_some(b'#'));
        text.extend(line);
        for name in included(import, &keyword, old_directory, &named)? {
            let old = old_directory.join(&name);
            if let Some(new) = new_directory.map(|directory| directory.join(&name)) {
                output(as_server(import, "mkdir").arg("-p").args(new.parent()))?;
                write_as(import.account, &new, "077", &rewritten(import, &old, new.parent(), depth + 1)?)?;
            } else {
                text.push(b'\n');
                text.extend(rewritten(import, &old, None, depth + 1)?);
                text.push(b'\n');
            }
        }
    }
    Ok(text)
}

fn as_server(import: &DatabaseImport<'_>, program: &str) -> Command {
    import.account.command(Path::new(program))
}

/// The files that a directive reads, in their order. Relative names start at `directory`.
fn included(
    import: &DatabaseImport<'_>,
    keyword: &str,
    directory: &Path,
    named: &Path,
) -> Result<Vec<PathBuf>, ClusterError> {
    let path = directory.join(named);
    match keyword {
        "include_dir" => {
            let tests = "-mindepth 1 -maxdepth 1 -name [!.]*.conf ! -type d -printf %f/";
            let found = output(as_server(import, "find").arg("-L").arg(path).args(tests.split(' ')).current_dir("/"))?;
            let mut files = Vec::from_iter(found.split_terminator('/').map(|name| named.join(name)));
            files.sort();
            Ok(files)
        }
        "include_if_exists" if output(as_server(import, "test").arg("-r").arg(path)).is_err() => Ok(Vec::new()),
        _ => Ok(vec![named.into()]),
    }
}

/// The keyword in lower case and the path, if the line includes files.
fn directive(line: &[u8]) -> Option<(String, PathBuf)> {
    let line = line.trim_ascii_start();
    let (word, rest) = line.split_at(line.iter().position(|byte| b" \t='".contains(byte))?);
    let keyword = String::from_utf8_lossy(word).to_lowercase();
    if !["include", "include_if_exists", "include_dir"].contains(&&*keyword) {
        return None;
    }
    let value = rest.trim_ascii_start();
    let value = value.strip_prefix(b"=").unwrap_or(value).trim_ascii_start();
    let path = match value.strip_prefix(b"'") {
        Some(quoted) => quoted.split(|&byte| byte == b'\'').next(),
        None => value.split(|&byte| byte.is_ascii_whitespace() || byte == b'#').next(),
    };
    Some((keyword, OsStr::from_bytes(path?).into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_of_a_directive_is_read() {
        for (line, expected) in [
            ("include 'a b.conf' # why\n", Some(("include", "a b.conf"))),
            ("\tInclude_Dir='/etc/conf.d'", Some(("include_dir", "/etc/conf.d"))),
            ("include_if_exists = own#why", Some(("include_if_exists", "own"))),
            ("#include 'a'", None),
            ("include.own = 'a'", None),
        ] {
            assert_eq!(directive(line.as_bytes()), expected.map(|(keyword, path)| (keyword.into(), path.into())));
        }
    }
}
