//! Temporary files: SQLite's sorts, temporary databases and journals, and changes that wait for the writer.
//!
//! SQLite does not say which database a temporary file serves, and one file can hold rows of several. So all of them are
//! encrypted once the process has unlocked an encrypted volume. Each file has a random key that exists only in memory.

use crate::base::secret::Secret;
use crate::engine::seal::cipher::{self, Nonce, Tag};
use crate::engine::seal::key_store::has_unlocked_volume;
use std::io;
use std::os::unix::fs::FileExt;

/// The unit of encryption.
const BLOCK: usize = 4096;
/// A block on the disk: its ciphertext, then its tag.
const STORED_BLOCK: usize = BLOCK + size_of::<Tag>();
/// The bytes that are moved at once from one backing to another.
const COPY_BYTES: usize = 16 * BLOCK;

/// An unnamed file that the operating system deletes when it is dropped.
pub(super) trait UnnamedFile: Send {
    /// Fills `out` from a range that lies within the file.
    fn read(&mut self, offset: u64, out: &mut [u8]) -> io::Result<()>;
    fn write(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    fn resize(&mut self, len: u64) -> io::Result<()>;
}

impl UnnamedFile for std::fs::File {
    fn read(&mut self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.read_exact_at(out, offset)
    }

    fn write(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn resize(&mut self, len: u64) -> io::Result<()> {
        self.set_len(len)
    }
}

type CreateFile = Box<dyn Fn() -> io::Result<Box<dyn UnnamedFile>> + Send>;

/// A temporary file that stays in memory while it is short. Bytes that were never written are zeros.
pub struct TemporaryFile {
    backing: Backing,
    len: u64,
    memory_max: u64,
    create: CreateFile,
}

enum Backing {
    Memory(Vec<u8>),
    Plain(Box<dyn UnnamedFile>),
    Encrypted(EncryptedFile),
}

impl TemporaryFile {
    /// A file that moves to the directory in `TMPDIR` when it outgrows `memory_max` bytes.
    pub fn new(memory_max: u64) -> TemporaryFile {
        TemporaryFile::backed_by(memory_max, Box::new(|| Ok(Box::new(tempfile::tempfile()?))))
    }

    pub(super) fn backed_by(memory_max: u64, create: CreateFile) -> TemporaryFile {
        TemporaryFile { backing: Backing::Memory(Vec::new()), len: 0, memory_max, create }
    }

    /// The length in bytes.
    pub fn size(&self) -> u64 {
        self.len
    }

    /// Returns the number of bytes read, which is short only at the end of the file.
    ///
    /// # Errors
    /// The file cannot be read, or was altered.
    pub fn read_at(&mut self, offset: u64, out: &mut [u8]) -> io::Result<usize> {
        let count = self.len.saturating_sub(offset).min(out.len() as u64) as usize;
        if count > 0 {
            self.backing.read(offset, &mut out[..count])?;
        }
        Ok(count)
    }

    /// Writes all bytes.
    ///
    /// # Errors
    /// The file cannot be created or written.
    pub fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if bytes.is_empty() {
            return Ok(());
        }
        let len = self.len.max(offset + bytes.len() as u64);
        self.choose_backing(len, has_unlocked_volume())?;
        self.backing.write(offset, bytes)?;
        self.len = len;
        Ok(())
    }

    pub(super) fn set_len(&mut self, len: u64) -> io::Result<()> {
        self.choose_backing(len, has_unlocked_volume())?;
        match &mut self.backing {
            Backing::Memory(memory) => memory.resize(len as usize, 0),
            Backing::Plain(file) => file.resize(len)?,
            Backing::Encrypted(file) => file.resize(len)?,
        }
        self.len = len;
        Ok(())
    }

    /// Moves the contents if their backing does not suit a file of `len` bytes. After an error they are where they were.
    fn choose_backing(&mut self, len: u64, must_encrypt: bool) -> io::Result<()> {
        let is_suitable = match self.backing {
            Backing::Memory(_) => len <= self.memory_max,
            Backing::Plain(_) => !must_encrypt,
            Backing::Encrypted(_) => true,
        };
        if is_suitable {
            return Ok(());
        }
        let file = (self.create)()?;
        let mut backing =
            if must_encrypt { Backing::Encrypted(EncryptedFile::new(file)?) } else { Backing::Plain(file) };
        let mut buffer = vec![0; COPY_BYTES];
        for offset in (0..self.len).step_by(COPY_BYTES) {
            let count = self.read_at(offset, &mut buffer)?;
            backing.write(offset, &buffer[..count])?;
        }
        self.backing = backing;
        Ok(())
    }
}

impl Backing {
    fn read(&mut self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        match self {
            Backing::Memory(memory) => out.copy_from_slice(&memory[offset as usize..][..out.len()]),
            Backing::Plain(file) => file.read(offset, out)?,
            Backing::Encrypted(file) => file.read(offset, out)?,
        }
        Ok(())
    }

    fn write(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        match self {
            Backing::Memory(memory) => {
                let end = offset as usize + bytes.len();
                memory.resize(end.max(memory.len()), 0);
                memory[offset as usize..end].copy_from_slice(bytes);
                Ok(())
            }
            Backing::Plain(file) => file.write(offset, bytes),
            Backing::Encrypted(file) => file.write(offset, bytes),
        }
    }
}

/// A file of separately encrypted blocks. A block's nonce is its number. That is safe with GCM-SIV, which then reveals only
/// whether a block was rewritten with the same bytes.
struct EncryptedFile {
    file: Box<dyn UnnamedFile>,
    key: Secret,
    /// The blocks that the file has. Later ones are zeros, and so is a hole.
    blocks: u64,
}

fn nonce_of(block: u64) -> Nonce {
    let mut nonce = Nonce::default();
    nonce[..8].copy_from_slice(&block.to_le_bytes());
    nonce
}

impl EncryptedFile {
    fn new(file: Box<dyn UnnamedFile>) -> io::Result<EncryptedFile> {
        let mut key = Secret::zeroed(32);
        cipher::draw(key.bytes_mut()).map_err(io::Error::other)?;
        Ok(EncryptedFile { file, key, blocks: 0 })
    }

    /// Puts the plain text of a block at the beginning of `buffer`.
    fn load(&mut self, block: u64, buffer: &mut [u8; STORED_BLOCK]) -> io::Result<()> {
        if block >= self.blocks {
            buffer.fill(0);
            return Ok(());
        }
        self.file.read(block * STORED_BLOCK as u64, buffer)?;
        if buffer.iter().all(|byte| *byte == 0) {
            return Ok(());
        }
        let mut tag = Tag::default();
        tag.copy_from_slice(&buffer[BLOCK..]);
        let opened = cipher::open(&self.key, &nonce_of(block), &[], &mut buffer[..BLOCK], &tag);
        opened.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "an encrypted block is damaged"))
    }

    /// Encrypts the plain text at the beginning of `buffer`, and writes it.
    fn store(&mut self, block: u64, buffer: &mut [u8; STORED_BLOCK]) -> io::Result<()> {
        let tag = cipher::seal(&self.key, &nonce_of(block), &[], &mut buffer[..BLOCK]);
        buffer[BLOCK..].copy_from_slice(&tag);
        self.file.write(block * STORED_BLOCK as u64, buffer)?;
        self.blocks = self.blocks.max(block + 1);
        Ok(())
    }
}

/// Splits a range at block boundaries: each block's number, the offset within it, and the part of the range that it holds.
fn split_at_blocks(offset: u64, len: usize) -> impl Iterator<Item = (u64, usize, std::ops::Range<usize>)> {
    let end = offset + len as u64;
    (offset / BLOCK as u64..end.div_ceil(BLOCK as u64)).map(move |block| {
        let from = offset.max(block * BLOCK as u64);
        let to = end.min((block + 1) * BLOCK as u64);
        (block, (from % BLOCK as u64) as usize, (from - offset) as usize..(to - offset) as usize)
    })
}

impl UnnamedFile for EncryptedFile {
    fn read(&mut self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let mut buffer = [0; STORED_BLOCK];
        for (block, within, part) in split_at_blocks(offset, out.len()) {
            self.load(block, &mut buffer)?;
            out[part.clone()].copy_from_slice(&buffer[within..][..part.len()]);
        }
        Ok(())
    }

    fn write(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut buffer = [0; STORED_BLOCK];
        for (block, within, part) in split_at_blocks(offset, bytes.len()) {
            if part.len() < BLOCK {
                self.load(block, &mut buffer)?;
            }
            buffer[within..][..part.len()].copy_from_slice(&bytes[part]);
            self.store(block, &mut buffer)?;
        }
        Ok(())
    }

    fn resize(&mut self, len: u64) -> io::Result<()> {
        let kept = len.div_ceil(BLOCK as u64);
        if kept > self.blocks {
            return Ok(());
        }
        let tail = (kept * BLOCK as u64 - len) as usize;
        self.write(len, &[0; BLOCK][..tail])?;
        self.file.resize(kept * STORED_BLOCK as u64)?;
        self.blocks = kept;
        Ok(())
    }
}

#[cfg(all(test, feature = "encrypt"))]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const TEXT: &[u8] = b"a row that is easy to find";

    #[test]
    fn a_plain_file_is_encrypted_when_it_must_be_and_damage_is_noticed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let own = path.clone();
        let create = move || -> io::Result<Box<dyn UnnamedFile>> {
            let (file, name) = tempfile::NamedTempFile::new_in(own.parent().unwrap())?.into_parts();
            name.persist(&own)?;
            Ok(Box::new(file))
        };
        let is_readable = || std::fs::read(&path).unwrap().windows(TEXT.len()).any(|found| found == TEXT);
        let mut file = TemporaryFile::backed_by(100, Box::new(create));
        file.write_at(0, TEXT).unwrap();
        assert!(!path.exists());
        file.choose_backing(101, false).unwrap();
        assert!(is_readable());
        file.choose_backing(101, true).unwrap();
        assert!(!is_readable());
        let mut read = [0; 100];
        assert_eq!(file.read_at(0, &mut read).unwrap(), TEXT.len());
        assert_eq!(&read[..TEXT.len()], TEXT);

        std::fs::File::options().write(true).open(&path).unwrap().write_all_at(b"damage", 3).unwrap();
        assert_eq!(file.read_at(0, &mut read).unwrap_err().kind(), io::ErrorKind::InvalidData);
    }

    fn edge() -> impl Strategy<Value = usize> {
        (0..5_usize, prop::sample::select(vec![0, 1, 7, BLOCK - 1])).prop_map(|(block, within)| block * BLOCK + within)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        /// A step with a length writes, and one without sets the file's length.
        #[test]
        fn each_backing_behaves_like_a_vector(
            steps in prop::collection::vec((edge(), prop::option::of(edge())), 1..10),
            moves_at in 0..10_usize,
            must_encrypt: bool,
        ) {
            let mut file = TemporaryFile::new(1 << 20);
            let mut model = Vec::new();
            for (number, (offset, len)) in steps.into_iter().enumerate() {
                if number == moves_at {
                    file.choose_backing(u64::MAX, must_encrypt).unwrap();
                }
                match len {
                    Some(len) => {
                        let bytes: Vec<u8> = (0..=len).map(|at| (at % 251 + number) as u8).collect();
                        file.write_at(offset as u64, &bytes).unwrap();
                        model.resize(model.len().max(offset + bytes.len()), 0);
                        model[offset..][..bytes.len()].copy_from_slice(&bytes);
                    }
                    None => {
                        file.set_len(offset as u64).unwrap();
                        model.resize(offset, 0);
                    }
                }
                let mut read = vec![1; model.len() + 5];
                let count = file.read_at(3, &mut read).unwrap();
                prop_assert!(file.size() == model.len() as u64 && read[..count] == model[model.len().min(3)..]);
            }
        }
    }
}
