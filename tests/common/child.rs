//! A child process of a test: the command, another program, or one test of this program.
#![cfg_attr(not(feature = "cli"), allow(dead_code, reason = "some methods are only for the command's tests"))]

use super::own_process::test_command;
use super::waits::{PATIENCE, holds_within};
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Command, ExitStatus, Output, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

/// One line of a child process, written at once: lines of several threads do not mix.
pub fn say(line: impl std::fmt::Display) {
    let mut out = std::io::stdout().lock();
    out.write_all(format!("{line}\n").as_bytes()).and_then(|()| out.flush()).unwrap();
}

/// The test harness prints `test NAME ... ` before the first line of a child, whichever of its threads writes that.
fn without_test_name(line: String) -> String {
    let rest = line.strip_prefix("test ").and_then(|rest| rest.split_once(" ... "));
    rest.map(|(_, own)| own.to_string()).unwrap_or(line)
}

/// A child process. Dropping it kills it and waits for its end, so a test that fails leaves no process behind.
pub struct Child {
    pub process: std::process::Child,
    lines: Receiver<String>,
}

impl Child {
    /// Starts a program, and leaves its pipes to the caller.
    #[track_caller]
    pub fn spawn(command: &mut Command) -> Child {
        Child { process: command.spawn().unwrap(), lines: channel().1 }
    }

    /// Starts a program whose output is read line by line.
    #[track_caller]
    pub fn with_lines(command: &mut Command) -> Child {
        let mut child = Child::spawn(command.stdout(Stdio::piped()));
        let out = BufReader::new(child.process.stdout.take().unwrap());
        let (send, lines) = channel();
        let mut all = out.lines().map_while(Result::ok).map(without_test_name);
        std::thread::spawn(move || all.try_for_each(|line| send.send(line)));
        child.lines = lines;
        child
    }

    /// Starts one test of this program, whose output is read line by line. `test` must return at once if the variables are
    /// not set, because the harness runs it as a test, too.
    pub fn start(test: impl Fn(), variables: &[(&str, String)]) -> Child {
        let mut command = test_command(&std::env::current_exe().unwrap(), &test);
        Child::with_lines(command.arg("--test-threads=1").envs(variables.iter().map(|(k, v)| (k, v))))
    }

    pub fn id(&self) -> u32 {
        self.process.id()
    }

    pub fn has_ended(&mut self) -> bool {
        self.process.try_wait().unwrap().is_some()
    }

    /// The next line. None: the child ended, or none came within `most`.
    pub fn line(&self, most: Duration) -> Option<String> {
        self.lines.recv_timeout(most).ok()
    }

    /// Reads up to a line that begins with `begins`. None: the child ended, or none came within `most`.
    pub fn until(&self, begins: &str, most: Duration) -> Option<String> {
        let deadline = Instant::now() + most;
        loop {
            let line = self.line(deadline.saturating_duration_since(Instant::now()))?;
            if line.starts_with(begins) {
                return Some(line);
            }
        }
    }

    /// The lines that have come and were not read yet.
    pub fn pending(&self) -> Vec<String> {
        self.lines.try_iter().collect()
    }

    #[track_caller]
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).unwrap();
    }

    /// Kills the child with SIGKILL. Returns the lines that were not read yet.
    pub fn kill(mut self) -> Vec<String> {
        self.process.kill().unwrap();
        self.wait();
        self.lines.iter().collect()
    }

    /// Kills the child as soon as the condition holds, unless it ends earlier. The condition is checked without a pause,
    /// because the child could finish its work in one.
    #[track_caller]
    pub fn kill_when(mut self, mut holds: impl FnMut() -> bool) {
        let begun = Instant::now();
        while !holds() && !self.has_ended() {
            assert!(begun.elapsed() < PATIENCE, "after {PATIENCE:?}: the condition does not hold");
        }
        self.kill();
    }

    /// Closes the child's standard input, and waits for its end.
    pub fn wait(&mut self) -> ExitStatus {
        self.process.wait().unwrap()
    }

    /// Like [`Child::wait`], and also returns the rest of the pipes that the caller has not taken.
    pub fn output(mut self) -> Output {
        fn rest(pipe: Option<impl Read>) -> Vec<u8> {
            let mut bytes = Vec::new();
            if let Some(mut pipe) = pipe {
                pipe.read_to_end(&mut bytes).unwrap();
            }
            bytes
        }
        drop(self.process.stdin.take());
        let errors = self.process.stderr.take();
        let errors = std::thread::spawn(|| rest(errors));
        let stdout = rest(self.process.stdout.take());
        Output { status: self.wait(), stdout, stderr: errors.join().unwrap() }
    }

    /// Waits until the child ends by itself, and checks that it succeeded. Returns the lines that were not read yet.
    pub fn join(mut self, most: Duration) -> Vec<String> {
        if !holds_within(most, || self.has_ended()) {
            panic!("the child did not end in {most:?}: {:#?}", self.kill());
        }
        let lines: Vec<String> = self.lines.iter().collect();
        assert!(self.wait().success(), "the child failed: {lines:#?}");
        lines
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        // Both fail only if the child has ended and was waited for.
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}
