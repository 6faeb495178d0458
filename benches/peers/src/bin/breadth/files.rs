//! The rows of files: those of a store, beside plain ones with `fdatasync`.

use crate::engine::Wait;
use crate::engines::{PLAIN, quorate::finish, quorate::store};
use crate::report::OURS;
use crate::suites::expect;
use crate::timing::{Kind, Run, mixed};
use anyhow::Result;
use quorate::Store;
use std::io::{Read, Write};
use std::os::unix::fs::FileExt;

/// A function that writes at an offset of an open file.
type WriteAt = Box<dyn Fn(u64, &[u8], Wait) -> Result<()> + Sync>;

/// The files of a store, or plain ones if there is none.
struct Files<'r>(&'r Run, Option<Store>);

impl Files<'_> {
    fn open(run: &Run) -> Result<Files<'_>> {
        Ok(Files(run, (run.engine == OURS).then(|| store(&run.directory, run.memory)).transpose()?))
    }

    fn replace(&self, name: &str, bytes: &[u8], wait: Wait) -> Result<()> {
        if let Some(store) = &self.1 {
            return finish(store.replace_file(name, bytes)?.1, wait);
        }
        let mut file = std::fs::File::create(self.0.directory.join(name))?;
        file.write_all(bytes)?;
        if wait == Wait::Durable { Ok(file.sync_data()?) } else { Ok(()) }
    }

    /// Reads a file through a buffer, and returns its length.
    fn read(&self, name: &str, buffer: &mut [u8]) -> Result<usize> {
        let mut file: Box<dyn Read> = match &self.1 {
            Some(store) => Box::new(store.no_wait().read()?.file(name)?),
            None => Box::new(std::fs::File::open(self.0.directory.join(name))?),
        };
        let mut len = 0;
        while let read @ 1.. = file.read(buffer)? {
            len += read;
        }
        Ok(len)
    }

    fn writer(&self, name: &str) -> Result<WriteAt> {
        if let Some(store) = &self.1 {
            let file = store.file(name)?;
            return Ok(Box::new(move |at, bytes, wait| finish(file.write_at(at, bytes)?, wait)));
        }
        let file = std::fs::File::create(self.0.directory.join(name))?;
        Ok(Box::new(move |at, bytes, wait| {
            file.write_all_at(bytes, at)?;
            if wait == Wait::Durable { Ok(file.sync_data()?) } else { Ok(()) }
        }))
    }

    fn sync(&self) -> Result<()> {
        match &self.1 {
            Some(store) => Ok(store.sync().wait()?),
            None => Ok(rustix::fs::syncfs(std::fs::File::open(&self.0.directory)?)?),
        }
    }

    fn close(self) -> Result<()> {
        self.1.map_or(Ok(()), |store| Ok(store.close()?))
    }
}

pub fn suite(run: &Run) -> Result<()> {
    if ![OURS, PLAIN].contains(&run.engine) {
        return Ok(());
    }
    let (files, count) = (Files::open(run)?, run.scaled(2000));
    let sync = || files.sync();
    run.time(Kind::Write, "write 2 KB, not waited for", || {
        (0..count).try_for_each(|n| files.replace(&format!("f{n}"), run.value(n, 2000), Wait::No))?;
        sync().map(|()| count)
    })?;
    let durable = |n| files.replace(&format!("g{n}"), run.value(n, 2000), Wait::Durable);
    run.writes((Wait::Durable, &sync), "write 2 KB", (1, count), durable)?;
    run.reads("read 2 KB", |n| expect(files.read(&format!("f{}", mixed(n) % count), &mut [0; 4096]), 2000))?;
    for (name, wait) in [("log", Wait::No), ("durable-log", Wait::Durable)] {
        let write_at = files.writer(name)?;
        run.writes((wait, &sync), "append 100 bytes", (1, u64::MAX), |n| write_at(100 * n, run.value(n, 100), wait))?;
    }
    let large = Vec::from_iter((0..run.scaled(128)).map(|n| run.value(n, 1 << 20))).concat();
    run.once(Kind::Durable, "write 128 MiB, durable", || files.replace("large", &large, Wait::Durable))?;
    files.close()?;
    run.drop_cached()?;
    let files = Files::open(run)?;
    for name in ["read 128 MiB, cold", "read 128 MiB again"] {
        run.once(Kind::Read, name, || expect(files.read("large", &mut vec![0; 64 << 10]), large.len()))?;
    }
    files.close()
}
