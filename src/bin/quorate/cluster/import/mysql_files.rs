//! Finds out whether the directory of MariaDB or MySQL has all of its server's data. A server on an incomplete copy could take
//! uncommitted changes for committed ones, or write the old server's files.

use crate::cluster::error::{ClusterError, at_path};
use crate::cluster::server::child::output;
use crate::cluster::server::kinds::Engine;
use crate::cluster::server::outside_files::NamedPath;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A multiple of each size of a page, so that no name lies in two chunks.
const CHUNK_BYTES: u64 = 1 << 20;
const PATH_BYTES_MAX: usize = 4096;

pub fn check_complete(data: &Path, engine: Engine) -> Result<(), ClusterError> {
    let require = |names: &[&str], what: &str, option: &str| match names.iter().any(|name| data.join(name).exists()) {
        true => Ok(()),
        false => Err(ClusterError::new(format!(
            "{}: contains no {what}; stop the server, move the log here from its {option}, and remove that option",
            data.display()
        ))),
    };
    require(&["ibdata1"], "ibdata1", "innodb_data_home_dir")?;
    require(&["ib_logfile0", "#innodb_redo"], "redo log", "innodb_log_group_home_dir")?;
    let system = data.join("ibdata1");
    if engine == Engine::Mysql || has_undo_tablespaces(&system).map_err(at_path(&system))? {
        require(&["undo001", "undo_001"], "undo log", "innodb_undo_directory")?;
    }
    let outside = if engine == Engine::Mysql {
        table_outside(data)?
    } else {
        require(&["aria_log_control"], "Aria log", "aria_log_dir_path")?;
        let tests =
            ["-ignore_readdir_race", "-name", "lost+found", "-prune", "-o", "-name", "*.isl", "-print", "-quit"];
        Some(output(Command::new("find").arg("-L").arg(data).args(tests))?)
            .filter(|link| !link.is_empty())
            .map(Into::into)
    };
    outside.map_or(Ok(()), |file: PathBuf| {
        Err(ClusterError::new(format!(
            "{}: belongs to a table or tablespace outside the data directory; move it into that directory first",
            file.display()
        )))
    })
}

/// Fails for a replica of MariaDB whose options name the place of its relay log or its position. Without those files it would stop, or skip the
/// events that it has received but not applied.
pub fn check_relay_log(data: &Path, paths: &[NamedPath]) -> Result<(), ClusterError> {
    let has_text = |file: &Path| data.join(file).metadata().is_ok_and(|found| found.len() > 0);
    let is_replica = ["master.info", "multi-master.info"].iter().any(|name| has_text(name.as_ref()));
    let is_in_use = |named: &&NamedPath| match &*named.option {
        "master-info-file" => has_text(&named.path),
        option => option.starts_with("relay-log") && is_replica,
    };
    paths.iter().find(is_in_use).map_or(Ok(()), |NamedPath { option, path }| {
        Err(ClusterError::new(format!(
            "the old server is a replica, and its {option} ({}) cannot be moved: run STOP REPLICA, note the position that it \
             has applied, run RESET REPLICA ALL, and set up the replication again after the import",
            path.display()
        )))
    })
}

/// Whether MariaDB has stored the names of tables in lower case (`lower_case_table_names=1`). A view of the schema `sys` shows
/// it: the view's source names a table in capitals, and the server stores the query with its own spelling. The view is created at
/// the installation and at each major upgrade. The option may have been removed since, so the tables must agree.
pub fn has_lower_case_names(data: &Path) -> Result<bool, ClusterError> {
    let view = data.join("sys/x@0024schema_flattened_keys.frm");
    let definition = match std::fs::read(&view) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(false),
        read => read.map_err(at_path(&view))?,
    };
    let definition = String::from_utf8_lossy(&definition);
    if !definition.contains("INFORMATION_SCHEMA.STATISTICS")
        || !definition.contains("`information_schema`.`statistics`")
    {
        return Ok(false);
    }
    let tests = ["-maxdepth", "2", "-ignore_readdir_race", "-name", "lost+found", "-prune", "-o", "-name", "*.frm"];
    let tables = output(Command::new("find").arg("-L").arg(data).args(tests).args(["-printf", "%P\n"]))?;
    Ok(!tables.lines().any(has_capital))
}

/// Whether a table's path stands for a name with an ASCII capital. Other letters are stored as `@` and two characters.
fn has_capital(path: &str) -> bool {
    let mut parts = path.split('@');
    let first = parts.next().unwrap_or_default();
    first.chars().chain(parts.flat_map(|part| part.chars().skip(2))).any(|letter| letter.is_ascii_uppercase())
}

/// Whether a rollback segment of MariaDB lies in another tablespace than this one.
fn has_undo_tablespaces(system: &Path) -> io::Result<bool> {
    const FLAGS_AT: u64 = 54;
    /// The page of the transaction system, and the place of its 128 slots. Each has a tablespace and a page.
    const SLOTS_AT: (u64, u64) = (5, 56);
    let file = File::open(system)?;
    let mut flags = [0; 4];
    file.read_exact_at(&mut flags, FLAGS_AT)?;
    let mut slots = [0; 128 * 8];
    file.read_exact_at(&mut slots, SLOTS_AT.0 * page_size(u32::from_be_bytes(flags)) + SLOTS_AT.1)?;
    let is_elsewhere = |slot: &[u8]| slot[..4] != [0; 4] && slot[4..] != [0xff; 4];
    Ok(slots.chunks(8).any(is_elsewhere))
}

fn page_size(flags: u32) -> u64 {
    const FULL_CRC32: u32 = 1 << 4;
    match (if flags & FULL_CRC32 == 0 { flags >> 6 } else { flags }) & 0xf {
        0 => 16 << 10,
        shift => 512 << shift,
    }
}

/// MySQL has the paths of its files only in its dictionary, as plain text. Removed rows stay there for a while, so a path counts
/// only if its file exists.
fn table_outside(data: &Path) -> Result<Option<PathBuf>, ClusterError> {
    let dictionary = data.join("mysql.ibd");
    let mut file = File::open(&dictionary).map_err(at_path(&dictionary))?;
    let mut chunk = Vec::new();
    while (&mut file).take(CHUNK_BYTES).read_to_end(&mut chunk).map_err(at_path(&dictionary))? > 0 {
        let existing = |path: &Path| data.join(path).canonicalize().ok();
        if let Some(outside) = possible_paths(&chunk).filter_map(existing).find(|path| !path.starts_with(data)) {
            return Ok(Some(outside));
        }
        chunk.clear();
    }
    Ok(None)
}

/// All that may be the path of a tablespace beyond the data directory. Nothing marks where a path begins.
fn possible_paths(bytes: &[u8]) -> impl Iterator<Item = &Path> {
    let ends = bytes.windows(4).enumerate().filter(|(_, ending)| matches!(*ending, b".ibd" | b".ibu"));
    ends.flat_map(|(at, _)| {
        let before = &bytes[at.saturating_sub(PATH_BYTES_MAX)..at + 4];
        let text = before.rsplit(u8::is_ascii_control).next().unwrap_or_default();
        (0..text.len()).map(|from| &text[from..]).filter(|path| path.starts_with(b"/") || path.starts_with(b"../"))
    })
    .map(|path| Path::new(std::ffi::OsStr::from_bytes(path)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_ending_of_a_path_is_tried() {
        let found = Vec::from_iter(possible_paths(b"/no\0x/a b/t.ibd\x01..\x02../u.ibu t.frm"));
        assert_eq!(found, ["/a b/t.ibd", "/t.ibd", "../u.ibu", "/u.ibu"].map(Path::new));
    }

    #[test]
    fn an_escaped_letter_is_not_a_capital() {
        let paths = ["d/t.frm", "D/t.frm", "d/T.frm", "d/@1J@0024t.frm", "d/@0gT.frm"];
        assert_eq!(paths.map(has_capital), [false, true, true, false, true]);
    }

    #[test]
    fn both_forms_of_the_flags_tell_the_size_of_a_page() {
        assert_eq!([0, 0x21, 4 << 6, 0x15, 0x13, 0x17].map(page_size), [16, 16, 8, 16, 4, 64].map(|kib| kib << 10));
    }
}
