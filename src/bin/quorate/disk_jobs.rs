//! Small jobs on all disks of a volume at once.

use std::io;
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// The longest wait for the disks that are needed, and after them for the others.
const ANSWER_MAX: Duration = Duration::from_secs(30);
const STRAGGLER_MAX: Duration = Duration::from_secs(1);

/// Runs a job for each disk in a thread of its own, so that a disk that hangs holds up nobody for long. It waits
/// only briefly once `needed` jobs have succeeded.
pub fn side_by_side<I: Send + 'static, T: Send + 'static>(
    inputs: Vec<I>,
    needed: usize,
    job: impl Fn(I) -> io::Result<T> + Clone + Send + 'static,
) -> Vec<io::Result<T>> {
    let (sender, receiver) = mpsc::channel();
    let mut answers = Vec::new();
    for (index, input) in inputs.into_iter().enumerate() {
        let sender = sender.clone();
        let job = job.clone();
        // Nobody waits for an answer that is late.
        let started = std::thread::Builder::new().spawn(move || drop(sender.send((index, job(input)))));
        answers.push(Err(started.err().unwrap_or_else(|| io::Error::other("a slot does not answer"))));
    }
    drop(sender);
    let mut deadline = Instant::now() + ANSWER_MAX;
    loop {
        if answers.iter().flatten().count() >= needed {
            deadline = deadline.min(Instant::now() + STRAGGLER_MAX);
        }
        match receiver.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            Ok((index, answer)) => answers[index] = answer,
            Err(_) => return answers,
        }
    }
}
