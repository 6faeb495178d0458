//! The audit trail: a file of JSON lines, each with the hash of the line before it.

use crate::base::locks::Mutex;
use crate::base::lsn::Lsn;
use crate::base::printable::hex;
use crate::health::event::Action;
use std::fs::File;
use std::io::{self, Write};
#[cfg(feature = "backup")]
use std::io::{BufRead, BufReader, Read};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;

/// The most characters of a subject, and of an outcome.
const TEXT_MAX: usize = 1000;
/// No line is longer, even if every character is escaped.
const LINE_MAX: u64 = 16 << 10;
const PREVIOUS: &str = ",\"previous\":\"";

/// An audit trail: a file to which actions are appended. Several processes may share it.
///
/// A line that is changed or removed breaks the chain of hashes. Lines that are cut from the end do not, so each log object
/// of a backup carries the newest hash: see [`Audit::verify`].
#[derive(Clone, Debug)]
pub struct Audit(Arc<(PathBuf, Mutex<File>)>);

impl Audit {
    /// Opens the file, or creates it with mode 0600. A file that root creates belongs to the owner of its directory.
    ///
    /// # Errors
    /// The errors of the file system.
    #[cfg(feature = "backup")]
    pub fn open(path: impl AsRef<std::path::Path>) -> io::Result<Audit> {
        use std::os::unix::fs::OpenOptionsExt;
        let open = |new| File::options().read(true).append(true).create_new(new).mode(0o600).open(&path);
        let inherit = |new: &File| crate::bucket::directory::inherit(new, &path.as_ref().with_file_name("."));
        let file = match open(true) {
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => open(false)?,
            new => new.and_then(|new| inherit(&new).map(|()| new))?,
        };
        Ok(Audit(Arc::new((path.as_ref().into(), Mutex::new(file)))))
    }

    /// Appends a line, durably. `at` is an epoch and an address, or zeros. `failure` is none if the action succeeded.
    ///
    /// # Errors
    /// The errors of the file system.
    pub fn record(&self, action: Action, at: (u64, Lsn), subject: &str, failure: Option<&str>) -> io::Result<()> {
        let time = crate::base::time::utc(crate::base::time::micros_of(std::time::SystemTime::now()));
        let (subject, outcome, (epoch, Lsn(lsn))) = (quoted(subject), quoted(failure.unwrap_or("ok")), at);
        let user = rustix::process::geteuid().as_raw();
        let line = format!(
            "{{\"time\":\"{time}\",\"action\":\"{action:?}\",\"epoch\":{epoch},\"lsn\":{lsn},\"user\":{user},\
             \"subject\":{subject},\"outcome\":{outcome}"
        );
        self.locked(|mut file| {
            let (end, previous) = last_line(file)?;
            // A crash may have left half a line.
            file.set_len(end)?;
            file.write_all(format!("{line}{PREVIOUS}{}\"}}\n", hex(&previous)).as_bytes())?;
            file.sync_data()
        })
    }

    /// Checks the chain, and returns the number of lines. `witnessed` is a hash that the chain must have, such as
    /// `ArchiveStatus::audit`.
    ///
    /// # Errors
    /// `InvalidData` names the first line that does not follow from the one before, or says that lines are missing.
    #[cfg(feature = "backup")]
    pub fn verify(&self, witnessed: Option<[u8; 32]>) -> io::Result<u64> {
        let wrong = |why: String| io::Error::new(io::ErrorKind::InvalidData, format!("{}: {why}", self.0.0.display()));
        let (mut lines, mut previous, mut count) = (BufReader::new(File::open(&self.0.0)?), [0; 32], 0);
        let (mut line, mut is_witnessed) = (Vec::new(), witnessed.is_none());
        while (&mut lines).take(LINE_MAX).read_until(b'\n', &mut line)? > 0 {
            count += 1;
            let is_torn = !line.ends_with(b"\n") && lines.fill_buf()?.is_empty();
            if is_torn {
                count -= 1;
            } else if !line.ends_with(format!("{PREVIOUS}{}\"}}\n", hex(&previous)).as_bytes()) {
                return Err(wrong(format!("line {count} does not follow from the line before it")));
            }
            previous = hash(&std::mem::take(&mut line));
            is_witnessed |= witnessed == Some(previous);
        }
        if is_witnessed { Ok(count) } else { Err(wrong("it is missing a line that the backup has recorded".into())) }
    }

    /// The hash of the last line; zeros in an empty file.
    #[cfg(feature = "backup")]
    pub(crate) fn newest(&self) -> io::Result<[u8; 32]> {
        self.locked(|file| Ok(last_line(file)?.1))
    }

    fn locked<T>(&self, work: impl FnOnce(&File) -> io::Result<T>) -> io::Result<T> {
        let file = self.0.1.lock();
        file.lock()?;
        let result = work(&file);
        file.unlock().and(result)
    }
}

/// The end and the hash of the last whole line.
fn last_line(file: &File) -> io::Result<(u64, [u8; 32])> {
    let len = file.metadata()?.len();
    let begin = len.saturating_sub(2 * LINE_MAX);
    let mut tail = vec![0; (len - begin) as usize];
    file.read_exact_at(&mut tail, begin)?;
    let last = tail.split_inclusive(|byte| *byte == b'\n').rfind(|line| line.ends_with(b"\n"));
    let torn = tail.rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
    let is_own = |line: &[u8]| line.iter().zip(b"{\"time\":").all(|(a, b)| a == b || *a == 0);
    if !is_own(torn) || !last.is_none_or(is_own) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the file is not an audit trail"));
    }
    Ok((len - torn.len() as u64, last.map_or([0; 32], hash)))
}

#[cfg(feature = "backup")]
fn hash(line: &[u8]) -> [u8; 32] {
    <sha2::Sha256 as sha2::Digest>::digest(line).into()
}

#[cfg(not(feature = "backup"))]
fn hash(_: &[u8]) -> [u8; 32] {
    unreachable!("only the feature `backup` opens an audit file")
}

/// Text as a string of JSON.
fn quoted(text: &str) -> String {
    let one = |c: char| if c.is_control() || "\"\\".contains(c) { format!("\\u{:04x}", c as u32) } else { c.into() };
    format!("\"{}\"", text.chars().take(TEXT_MAX).map(one).collect::<String>())
}
