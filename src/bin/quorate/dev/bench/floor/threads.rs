//! Writes the floor's files with one thread for each.

use super::log::{Backend, FloorFiles, WRITE_TIMEOUT, timed_out};
use crossbeam_channel::{Receiver, Sender, bounded};
use rustix::io::{Errno, ReadWriteFlags, pwritev2};
use std::io;
use std::sync::Arc;

pub struct Threads {
    /// A thread gets the offset and the length of its next write.
    writes: Vec<Sender<(u64, usize)>>,
    /// It answers with the index of its file, and the result.
    results: Receiver<(usize, Result<usize, Errno>)>,
}

impl Threads {
    pub fn new(files: &Arc<FloorFiles>) -> io::Result<Threads> {
        let (answer, results) = bounded(2 * files.fds.len());
        let start = |file: usize| {
            let (send, writes) = bounded::<(u64, usize)>(1);
            let files = files.clone();
            let answer = answer.clone();
            let write = move |(offset, len): (u64, usize)| {
                let bytes = [io::IoSlice::new(&files.bytes[..len])];
                answer.send((file, pwritev2(&files.fds[file], &bytes, offset, ReadWriteFlags::DSYNC)))
            };
            std::thread::Builder::new().spawn(move || writes.iter().try_for_each(write)).map(|_| send)
        };
        Ok(Threads { writes: (0..files.fds.len()).map(start).collect::<io::Result<_>>()?, results })
    }
}

impl Backend for Threads {
    fn queue(&mut self, file: usize, offset: u64, len: usize) -> io::Result<()> {
        let sent = self.writes[file].send((offset, len));
        sent.map_err(|_| io::Error::other("a thread of the benchmark ended: please report this"))
    }

    fn wait(&mut self, wanted: usize, ended: &mut dyn FnMut(usize, Result<usize, Errno>)) -> io::Result<()> {
        for _ in 0..wanted {
            let (file, result) = self.results.recv_timeout(WRITE_TIMEOUT).map_err(|_| timed_out())?;
            ended(file, result);
        }
        self.results.try_iter().for_each(|(file, result)| ended(file, result));
        Ok(())
    }
}
