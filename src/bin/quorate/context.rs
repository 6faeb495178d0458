//! The context of every command: it opens volumes and prints results as the global options say.

use crate::cli_error::{CliError, SecondTry, not_printed};
use crate::input::branch_name;
use crate::input::misnamed;
use crate::input::unsettled::{self, StateChoice};
use crate::input::volume_path::VolumePath;
use crate::interrupt::Cleanup;
use crate::output;
use crate::output::{copies, progress};
use quorate::printable::printable;
use quorate::{CloseError, Cold, Options, Reader, RunningWriter, Volume};
use serde_json::Value;
use std::cell::Cell;
use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

pub type AnyWriter<'a> = quorate::any_writer::AnyWriter<'a, CliError>;

/// How long a command waits at least for slots that lack something.
const COPIES_MIN: Duration = Duration::from_secs(10);
/// After a change of the writer has failed a command, it tries again for this time, and [`TRIES_MIN`] times in all.
pub const CHANGE_MAX: Duration = Duration::from_secs(5);
const TRIES_MIN: u32 = 5;

/// The global options of one call of the command.
#[derive(Clone)]
pub struct Context {
    /// Results are printed as JSON.
    pub json: bool,
    /// Directories that do not survive a restart are allowed.
    pub allow_volatile: bool,
    /// The options with which every volume is opened.
    pub options: Options,
    /// Reads all that is left of a volume: a lost part does not keep the rest from being read.
    pub rescue: bool,
    /// The state that readers show while the newest commits are not settled.
    pub state: StateChoice,
    /// The keys in `options`, as the command line names them.
    pub key_files: Vec<std::path::PathBuf>,
    /// The secrets of the volume that this process serves, whose keys follow each key change. Clones share them.
    pub secrets: Arc<OnceLock<quorate::side_files::Secrets>>,
    /// Whether `options` ask for packed pages. A store may pack without that.
    pub packs: bool,
    /// Whether `options` stagger the writes of small commits.
    pub staggers: bool,
    /// Deletion protection does not hold the command back.
    pub destroys: bool,
    /// The named fork for which VOLUME stands.
    pub fork: Option<String>,
    /// The audit trail in `options`.
    pub audit: Option<quorate::backup::Audit>,
    /// The branch that is read, by the beginning of its name.
    branch: Option<String>,
    /// Results are not printed.
    is_quiet: bool,
}

impl Context {
    pub fn new(json: bool, threads: bool, allow_volatile: bool) -> Context {
        // Most commands use each page once, so their cache does not grow.
        let options = Options::default().cache_bytes(quorate::memory::share(64 << 20, 8));
        let options = options.io_uring(!threads).allow_volatile(allow_volatile);
        Context {
            json,
            allow_volatile,
            options,
            rescue: false,
            state: StateChoice::default(),
            key_files: Vec::new(),
            secrets: Arc::default(),
            packs: false,
            staggers: false,
            destroys: false,
            fork: None,
            audit: None,
            branch: None,
            is_quiet: false,
        }
    }

    pub fn with_branch(self, branch: Option<String>) -> Context {
        Context { branch, ..self }
    }

    /// The context for work whose results are not part of the command's JSON. Its errors and warnings are printed.
    pub fn without_json_results(&self) -> Context {
        Context { is_quiet: self.is_quiet || self.json, ..self.clone() }
    }

    /// The same with or without JSON.
    pub fn without_results(&self) -> Context {
        Context { is_quiet: true, ..self.clone() }
    }

    pub fn branch(&self) -> Option<&str> {
        self.branch.as_deref()
    }

    /// The options, with the form of cold log if the user has named one.
    pub fn options_with_cold(&self, cold: Option<Cold>) -> Options {
        cold.into_iter().fold(self.options.clone(), Options::cold)
    }

    /// Makes every reader read what is left of a volume.
    pub fn rescue(&mut self) {
        self.options = self.options.clone().rescue(true);
        self.rescue = true;
    }

    /// Whether readers show the same history as a running writer.
    pub fn reads_as_writer(&self) -> bool {
        self.branch.is_none() && !self.rescue
    }

    /// Prints one result: `json` with `--json`, else `text`. It is flushed at once, because another program may wait
    /// for it. `text` is one line: line feeds in it are escaped, like all that could steer a terminal.
    pub fn print(&self, json: Value, text: impl Display) -> Result<(), CliError> {
        self.print_lines(json, [text])
    }

    /// The same for a result of several lines.
    pub fn print_lines(&self, json: Value, lines: impl IntoIterator<Item = impl Display>) -> Result<(), CliError> {
        if self.is_quiet {
            return Ok(());
        } else if self.json {
            return output::report_line(json);
        }
        output::report_line(lines.into_iter().map(printable).collect::<Vec<_>>().join("\n"))
    }

    /// Prints a line of text. The caller prints it only without `--json`.
    pub fn print_text(&self, text: impl Display) -> Result<(), CliError> {
        if self.is_quiet { Ok(()) } else { output::report_line(printable(text)) }
    }

    /// Prints a line of data, which a pipe gets as it is.
    pub fn print_data(&self, data: impl Display) -> Result<(), CliError> {
        output::write_line(data).map_err(not_printed)
    }

    pub fn open_writer(&self, path: &VolumePath) -> Result<Volume, CliError> {
        if self.branch.is_some() {
            return Err(CliError::usage("a branch is read-only: use `quorate choose` to continue the volume from it"));
        }
        let without_slots = copies::azs_without_slots(path);
        let volume = Volume::open(path.0.clone(), &self.options).map_err(|e| misnamed::explain(path, e))?;
        copies::note_new_slots(&without_slots, &volume);
        Ok(volume)
    }

    /// Opens a reader of the settled state, for facts about the volume.
    pub fn open_reader(&self, path: &VolumePath) -> Result<Reader, CliError> {
        let mut reader = self.open_newest(path)?;
        reader.show_settled();
        Ok(reader)
    }

    fn open_newest(&self, path: &VolumePath) -> Result<Reader, CliError> {
        let mut options = self.options.clone();
        if let Some(name) = &self.branch {
            options = options.branch(branch_name::find(path, &self.options, name)?.epoch);
        }
        let reader = Volume::open_read_only(path.0.clone(), &options).map_err(|e| misnamed::explain(path, e))?;
        if self.rescue {
            warn_of_rescue(&reader);
        }
        Ok(reader)
    }

    /// Opens a reader whose pages or past states are shown to the user. It warns if they may not be the final ones.
    pub fn open_state(&self, path: &VolumePath) -> Result<Reader, CliError> {
        Ok(unsettled::choose(self, self.open_newest(path)?))
    }

    /// Like `open_state`, to read the data of the state that `at` names, or of the newest one. Fails if that would omit
    /// commits that may have been acknowledged.
    pub fn open_data(&self, path: &VolumePath, at: Option<&str>) -> Result<Reader, CliError> {
        let reader = self.open_newest(path)?;
        if at.is_none() && self.state == StateChoice::Acknowledged {
            unsettled::check(&reader)?;
        }
        Ok(unsettled::choose(self, reader))
    }

    /// Opens a scratch fork of the state that `at` names, or of the newest one, beside a writer or without one.
    #[cfg(feature = "mount")]
    pub fn scratch_fork(&self, path: &VolumePath, at: Option<&str>, cache: u64) -> Result<Volume, CliError> {
        let reader = self.open_state(path)?;
        let point = at.map(|text| crate::input::past_state::find(&reader, text)).transpose()?.map(|found| found.point);
        // The fork and its parent have a cache each.
        let fork = reader.scratch_fork(point, &self.options.clone().cache_bytes(cache / 2))?;
        if let Some(why) = fork.why_unheld() {
            warn(format!("this state is not protected from cleanup, so reads may fail once a writer frees it: {why}"));
        }
        Ok(fork)
    }

    /// Opens a volume for writing, runs `work` on it, and closes it even if `work` failed.
    pub fn with_writer<R>(
        &self,
        path: &VolumePath,
        work: impl FnOnce(&Volume) -> Result<R, CliError>,
    ) -> Result<R, CliError> {
        let volume = self.open_writer(path)?;
        let _on_signal = Cleanup::closing(&volume);
        let begun = Instant::now();
        let result = work(&volume);
        // Slots may have fallen behind, the more so the longer the work took.
        progress::wait_for_copies(self, &volume, COPIES_MIN + 2 * begun.elapsed());
        if result.is_ok() {
            copies::warn_of_missing(&volume.own_health());
        }
        close(volume);
        result
    }

    /// The writer of `path` in another process.
    pub fn other_writer<'a>(&'a self, path: &'a VolumePath, writer: RunningWriter) -> AnyWriter<'a> {
        AnyWriter::Elsewhere { writer, open_reader: Box::new(|| self.open_reader(path)) }
    }

    /// Runs `work` with the process that has the volume open for writing, or else opens the volume for it.
    pub fn with_any_writer<R>(
        &self,
        path: &VolumePath,
        work: impl FnOnce(&AnyWriter) -> Result<R, CliError>,
    ) -> Result<R, CliError> {
        Volume::end_lingering(&path.0, &self.options);
        // A parent can begin to repair its fork at any time. An open ends that repair.
        match self.running_writer(path)?.filter(|writer| !writer.is_leaving()) {
            Some(writer) => work(&self.other_writer(path, writer)),
            None => self.with_writer(path, |volume| work(&AnyWriter::Here(volume))),
        }
    }

    /// Makes a short change with any writer, and tries again if it has met one that came or went.
    pub fn change<R>(
        &self,
        path: &VolumePath,
        work: impl Fn(&AnyWriter) -> Result<R, CliError>,
    ) -> Result<R, CliError> {
        self.across_writers(path, SecondTry::Safe, || {
            self.with_any_writer(path, |writer| {
                let elsewhere = writer.here().is_none().then(|| writer.health()).transpose()?;
                work(writer).inspect(|_| elsewhere.iter().for_each(copies::warn_of_missing))
            })
        })
    }

    /// Runs `attempt` again while it meets writers that come and go, as the workers of a web server do. `riskiest` is the
    /// last kind of second try that it can bear.
    pub fn across_writers<R>(
        &self,
        path: &VolumePath,
        riskiest: SecondTry,
        mut attempt: impl FnMut() -> Result<R, CliError>,
    ) -> Result<R, CliError> {
        let is_refused = || matches!(self.running_writer(path), Ok(Some(writer)) if writer.refuses_requests());
        let (mut first_failure, mut tries) = (None, 0);
        loop {
            let error = match attempt() {
                Err(e) if e.second_try <= riskiest => e,
                result => return result,
            };
            tries += 1;
            let is_late = first_failure.get_or_insert_with(Instant::now).elapsed() >= CHANGE_MAX;
            if is_late && tries >= TRIES_MIN || is_refused() {
                return Err(error);
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// The process that has the volume open for writing; none if there is none.
    pub fn running_writer(&self, path: &VolumePath) -> Result<Option<RunningWriter>, CliError> {
        Ok(self.open_reader(path)?.running_writer())
    }
}

/// Closes a volume. An error is only a warning, because every acknowledged commit is safe without a clean close.
pub fn close(volume: Volume) {
    match volume.close() {
        Ok(()) | Err(CloseError::Closed) => (),
        Err(e) => warn(e),
    }
}

/// Tells what is certain, and what is not, if too few slots are good.
fn warn_of_rescue(reader: &Reader) {
    let Some(rescue) = reader.own_health().rescue else { return };
    let slots: Vec<String> = rescue.slots.iter().map(|slot| slot.to_string()).collect();
    let (settled, visible) = (reader.settled(), reader.visible());
    let mut text = format!(
        "rescue: this is the state at LSN {settled}, read from slot {} alone; the other copies may have newer changes",
        slots.join(" and ")
    );
    if rescue.acknowledged > visible {
        text += &format!(
            "; changes between LSN {visible} and {} were acknowledged but are not in any reachable copy",
            rescue.acknowledged
        );
    }
    if visible > settled {
        text += &format!("; up to LSN {visible} there are changes that may have been discarded: --visible shows them");
    }
    warn(text);
}

thread_local! {
    static IS_QUIET: Cell<bool> = const { Cell::new(false) };
}

/// Drops the notes and warnings of this thread during `work`. Those of a rehearsal would seem to be about production.
#[cfg(feature = "mount")]
pub fn quietly<T>(work: impl FnOnce() -> T) -> T {
    let before = IS_QUIET.replace(true);
    let result = work();
    IS_QUIET.set(before);
    result
}

pub fn is_quiet() -> bool {
    IS_QUIET.get()
}

/// Prints a warning to stderr.
pub fn warn(text: impl Display) {
    print_to_stderr("warning", anstyle::AnsiColor::Yellow, &text.to_string(), None);
}

/// Prints something to stderr that is no result, and no trouble.
pub fn note(text: impl Display) {
    print_to_stderr("note", anstyle::AnsiColor::Cyan, &text.to_string(), None);
}

/// Prints the error with which the command ends.
pub fn print_error(e: &CliError) {
    print_to_stderr("error", anstyle::AnsiColor::Red, &e.message, e.kind);
}

/// With `--json`, errors and warnings are JSON as well.
static JSON_ON_STDERR: AtomicBool = AtomicBool::new(false);

/// From here on errors and warnings are printed as JSON.
pub fn print_json_to_stderr() {
    JSON_ON_STDERR.store(true, Ordering::Relaxed);
}

/// A message may repeat a URL that stood in the place of a path.
fn without_passwords(text: &str) -> String {
    let hide = |word: &str| {
        let (scheme, rest) = word.split_once("://").filter(|(scheme, _)| !scheme.ends_with("file"))?;
        let (_, place) = rest
            .rsplit_once('@')
            .filter(|(login, _)| login.split('/').next().is_some_and(|user| user.contains(':')))?;
        Some(format!("{scheme}://…@{place}"))
    };
    text.split(' ').map(|word| hide(word).unwrap_or_else(|| word.into())).collect::<Vec<_>>().join(" ")
}

/// Prints one line to stderr after `label`, which is coloured on a terminal. With `--json` it is an object whose key is
/// the label.
fn print_to_stderr(label: &str, color: anstyle::AnsiColor, text: &str, kind: Option<quorate::ErrorKind>) {
    if is_quiet() {
        return;
    }
    let text = without_passwords(text);
    if JSON_ON_STDERR.load(Ordering::Relaxed) {
        let mut stderr = output::DataOutput::new(io::stderr().is_terminal(), io::stderr().lock());
        let mut object = serde_json::json!({ label: text });
        if let Some(kind) = kind {
            object["kind"] = kind.name().into();
        }
        let _ = writeln!(stderr, "{object}");
        return;
    }
    let style = anstyle::Style::new().fg_color(Some(color.into())).bold();
    // Messages of other programs have several lines.
    let line = printable(text.replace(['\n', '\t'], " "));
    let _ = writeln!(anstream::stderr(), "{style}{label}{style:#}: {line}");
}

/// Prints a line of a command that prints many. If the reader of the pipe has closed it (`head` does), the process ends
/// with the exit status that SIGPIPE would give.
#[cfg(feature = "sim")]
pub fn print_or_exit(text: std::fmt::Arguments<'_>) {
    match writeln!(io::stdout(), "{text}") {
        Ok(()) => (),
        Err(e) if e.kind() == io::ErrorKind::BrokenPipe => std::process::exit(141),
        Err(e) => {
            eprintln!("cannot write to stdout: {e}");
            std::process::exit(1);
        }
    }
}

/// `println!` for output that may be piped into `head`: see [`print_or_exit`].
#[cfg(feature = "sim")]
macro_rules! outln {
    ($($text:tt)*) => {
        crate::context::print_or_exit(format_args!($($text)*))
    };
}
#[cfg(feature = "sim")]
pub(crate) use outln;
