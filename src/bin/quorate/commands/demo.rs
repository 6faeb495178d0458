//! The command `demo`: shows on a temporary volume that a file survives the loss of an AZ and one more copy, how the
//! volume is repaired, how a mistake is undone, and how a reader replaces a dead writer.

use crate::cli_error::{CliError, at_path};
use crate::commands::info;
use crate::commands::info::space_chart;
use crate::commands::repair::compact;
use crate::context::AnyWriter;
use crate::context::{Context, close, warn};
use crate::dev::random::Xorshift;
use crate::dev::temporary_directories::ScratchDir;
use crate::help::examples;
use crate::output::progress::RepairProgress;
use crate::output::render;
use crate::store;
use quorate::{Health, OpenError, Options, Placement, ReadTxn, Verification, View, Volume};
use serde_json::json;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// The longest time that repair or compaction may take here.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The smallest protection group, so that the volume soon has two.
const PG_SIZE: u64 = 64 << 20;
/// The names under which the demo stores files.
const FILE: &str = "demo";
const FILLER: &str = "more";
const SNAPSHOT: &str = "before the mistake";

/// An error that only a bug can cause.
fn bug(what: impl std::fmt::Display) -> CliError {
    CliError::new(format!("{what}: this is a bug, please report it"))
}

/// The state that all steps share.
struct Demo<'a> {
    ctx: &'a Context,
    /// The original of the stored file.
    original: &'a Path,
    options: Options,
    /// The directories of the three AZs.
    azs: [PathBuf; 3],
}

/// Watch a volume survive the loss of three of its six copies
///
/// The demo stores a file in a temporary volume, destroys three copies, reads the file back, and repairs the volume. It then
/// shows a rewind and a failover. This takes about a minute.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate demo"]))]
pub struct DemoArguments {
    /// Where to create the temporary volume [default: the current directory]
    directory: Option<PathBuf>,
    /// The file to store [default: the quorate executable]
    file: Option<PathBuf>,
}

/// `quorate demo`: works in a new directory in `directory`, with a copy of `file`.
pub fn run(ctx: &Context, arguments: &DemoArguments) -> Result<(), CliError> {
    let DemoArguments { directory, file } = arguments;
    let (directory, file) = (directory.clone(), file.clone());
    let own_program = || {
        std::env::current_exe().map_err(|e| CliError::new(format!("cannot find this executable: {e}; specify a file")))
    };
    let original = file.map_or_else(own_program, Ok)?;
    if !original.metadata().map_err(at_path(&original))?.is_file() {
        return Err(CliError::new(format!("{} is not a regular file; specify another", original.display())));
    }
    let Created { scratch, azs, volume, options } = create(ctx, directory)?;
    let demo = Demo { ctx, original: &original, options, azs };
    demo.step(format!(
        "Created a volume in {}: six copies, with three directories standing in for disks.",
        scratch.path().display()
    ))?;
    demo.print_health(&volume.health())?;
    demo.store_file(&volume)?;
    demo.grow(&volume)?;
    close(volume);
    demo.destroy_three_copies()?;
    demo.read_what_is_left()?;

    let volume = Volume::open(demo.placement(), &demo.options)?;
    demo.write_to_four_copies(&volume)?;
    demo.repair(&volume)?;
    demo.reclaim(&volume)?;
    demo.undo_a_mistake(&volume)?;
    close(volume);
    demo.fail_over()?;
    demo.verify()?;
    demo.step("Six healthy copies again.")
}

impl Demo<'_> {
    fn placement(&self) -> Placement {
        Placement::from(self.azs.clone())
    }

    fn step(&self, text: impl std::fmt::Display) -> Result<(), CliError> {
        let text = text.to_string();
        self.ctx.print(json!({ "step": text }), &text)
    }

    fn print_health(&self, health: &Health) -> Result<(), CliError> {
        let slots: Vec<String> = health.slots.iter().map(info::slot_state_fact).collect();
        let ok = slots.iter().filter(|state| *state == "ok").count();
        let facts = json!({ "health": { "slots_ok": ok, "slots": slots, "vdl": health.vdl.0 } });
        self.ctx.print(facts, format_args!("    {ok} of 6 copies available"))
    }

    fn print_space(&self, health: &Health) -> Result<(), CliError> {
        let live = render::bytes(health.space.live);
        self.ctx.print(json!({ "space": space_chart::facts(health) }), format_args!("    {live} of live data"))
    }

    /// Reads the stored file back and compares it with the original, byte for byte.
    fn compare(&self, view: View) -> Result<(), CliError> {
        let start = Instant::now();
        let stored = ReadTxn::of(view)?.file(FILE).map_err(bug)?;
        let mut original = File::open(self.original).map_err(at_path(self.original))?;
        let (mut bytes, mut expected, mut compared) = (vec![0; 1 << 20], Vec::new(), 0);
        while compared < stored.len() {
            let len = stored.read_at(compared, &mut bytes)?;
            expected.resize(len, 0);
            original.read_exact(&mut expected).map_err(at_path(self.original))?;
            if expected != bytes[..len] {
                let original = self.original.display();
                return Err(bug(format!("the stored file differs from {original} after byte {compared}")));
            }
            compared += len as u64;
        }
        let (size, time) = (render::bytes(compared), render::elapsed(start.elapsed()));
        self.ctx.print(
            json!({ "compared": compared, "same": true }),
            format!("    read back {size} in {time}: identical to the original"),
        )
    }

    fn store_file(&self, volume: &Volume) -> Result<(), CliError> {
        let start = Instant::now();
        let file = File::open(self.original).map_err(at_path(self.original))?;
        let size = store::put(&store::open(volume)?, FILE, store::InputFile { file, path: self.original })?;
        let (name, size, time) = (self.original.display(), render::bytes(size), render::elapsed(start.elapsed()));
        self.step(format!("Stored {name}: {size} in {time}, durable in at least 4 of 6 copies."))?;
        self.compare(volume.view())
    }

    /// Stores random bytes until the log is past its first protection group.
    fn grow(&self, volume: &Volume) -> Result<(), CliError> {
        let start = Instant::now();
        let store = store::open(volume)?;
        // At least half a group, even if the first file was large, so that `reclaim` has something to show.
        let missing = (PG_SIZE + PG_SIZE / 4).saturating_sub(volume.health().tail.0);
        let size = store::put(&store, FILLER, Xorshift::new(5).take(missing.max(PG_SIZE / 2)))?;
        store.wait_freed()?;
        let health = volume.health();
        let (size, time) = (render::bytes(size), render::elapsed(start.elapsed()));
        self.step(format!("Stored {size} of filler data in {time}. The volume grows as needed."))?;
        self.print_space(&health)?;
        if health.tail.0 <= PG_SIZE || space_chart::count_groups(&health) < 2 {
            return Err(bug("the volume has not grown"));
        }
        Ok(())
    }

    fn destroy_three_copies(&self) -> Result<(), CliError> {
        std::fs::remove_dir_all(&self.azs[1]).map_err(at_path(&self.azs[1]))?;
        self.step("Destroyed disk-b, which held two copies (slots 2 and 3).")?;
        let segment = self.azs[2].join("slot-4").join("seg-00000000");
        std::fs::remove_file(&segment).map_err(at_path(&segment))?;
        self.step("Destroyed part of a third copy (slot 4) on disk-c. Only three complete copies remain.")
    }

    fn read_what_is_left(&self) -> Result<(), CliError> {
        let reader = Volume::open_read_only(self.placement(), &self.options)?;
        self.step("Opened the volume for reading. The damage to slot 4 has not been detected yet.")?;
        self.print_health(&reader.health())?;
        self.compare(reader.view())?;
        let bad = slots_with_differences(&reader.verify());
        self.ctx.print(json!({ "verify": bad }), format!("    verify: slots {bad:?} are missing or damaged"))
    }

    fn write_to_four_copies(&self, volume: &Volume) -> Result<(), CliError> {
        self.step("Opened the volume for writing. Four available copies are enough to commit.")?;
        self.print_health(&volume.health())?;
        store::put(&store::open(volume)?, "after", &b"written while an AZ was missing"[..])?;
        self.step("Stored another file while disk-b was missing.")?;
        self.compare(volume.view())
    }

    /// Puts an empty directory in place of the destroyed AZ. The running volume fills it by itself; a scrub finds what
    /// else is missing.
    fn repair(&self, volume: &Volume) -> Result<(), CliError> {
        std::fs::create_dir(&self.azs[1]).map_err(at_path(&self.azs[1]))?;
        self.step("Replaced disk-b with an empty directory.")?;
        let start = Instant::now();
        let mut progress = RepairProgress::new(self.ctx, "repair");
        let mut is_scrubbing = false;
        while start.elapsed() < TIMEOUT {
            let health = volume.health();
            progress.show(&health.repair)?;
            let all_available = health.slots.iter().all(|slot| slot.away.is_none());
            if all_available && !is_scrubbing {
                volume.scrub();
                is_scrubbing = true;
            } else if all_available && !health.repair.busy {
                progress.finish();
                let (copied, time) = (render::bytes(health.repair.mended_bytes), render::elapsed(start.elapsed()));
                self.step(format!("The volume repaired itself: {copied} rebuilt from the good copies in {time}."))?;
                return self.print_health(&health);
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        progress.finish();
        Err(bug("the volume was not repaired within a minute"))
    }

    /// Removes the random bytes of `grow` and reclaims their space.
    fn reclaim(&self, volume: &Volume) -> Result<(), CliError> {
        let (start, before) = (Instant::now(), volume.health().space.given_back);
        let store = store::open(volume)?;
        store::remove(&store, FILLER)?;
        store.wait_freed()?;
        compact::compact(self.ctx, &AnyWriter::Here(volume), TIMEOUT)?.report(self.ctx)?;
        let health = volume.health();
        let time = render::elapsed(start.elapsed());
        self.step(format!("Deleted the filler data and reclaimed the space in {time}."))?;
        self.print_space(&health)?;
        // The disks' use says less: meanwhile slots may have taken space ahead of the log.
        if health.space.given_back <= before {
            return Err(bug("no space was reclaimed"));
        }
        self.compare(volume.view())
    }

    /// Removes the file, goes back to a snapshot from before, undoes that, and undoes the undoing.
    fn undo_a_mistake(&self, volume: &Volume) -> Result<(), CliError> {
        let expect_file = |expected: bool| match store::has(volume.view(), FILE)? == expected {
            true => Ok(()),
            false => Err(bug("the rewind restored the wrong state")),
        };
        volume.snapshot(SNAPSHOT)?;
        let store = store::open(volume)?;
        store::remove(&store, FILE)?;
        store.wait_freed()?;
        expect_file(false)?;
        self.step("Took a snapshot, then deleted the file \"by mistake\".")?;
        let start = Instant::now();
        let rewound = volume.backtrack(SNAPSHOT)?;
        let time = render::elapsed(start.elapsed());
        self.step(format!("Rewound to the snapshot in {time}: the file is back."))?;
        self.compare(volume.view())?;
        let undone = volume.backtrack(rewound.undo)?;
        expect_file(false)?;
        self.step("Undid the rewind: the file is gone again.")?;
        volume.backtrack(undone.undo)?;
        expect_file(true)?;
        volume.delete_snapshot(SNAPSHOT)?;
        self.step("Redid the rewind: the file is back for good.")
    }

    /// Another process writes the volume. This one follows it, kills it, and takes over.
    fn fail_over(&self) -> Result<(), CliError> {
        let program = Path::new("/proc/self/exe");
        let mut command = Command::new(program);
        command
            .args(["run", "--allow-volatile"])
            .args(self.ctx.key_files.iter().flat_map(|key| [Path::new("--key"), key]));
        command.arg(crate::input::volume_path::VolumePath(self.placement()).to_argument()).stdout(Stdio::piped());
        let mut child = crate::signals::tie(&mut command).spawn().map_err(at_path(program))?;
        // It prints a line once it has joined.
        child.stdout.as_mut().map_or(Ok(()), |out| out.read_exact(&mut [0])).map_err(at_path(program))?;
        let member = Volume::join(self.placement(), &self.options.clone().heir(0).silent_after(TIMEOUT))?;
        self.step(format!("Started process {} as the writer, and joined as a failover candidate.", child.id()))?;
        self.compare(member.view())?;
        let start = Instant::now();
        child.kill().map_err(at_path(program))?;
        let volume = member.wait_writer(TIMEOUT)?;
        store::put(&store::open(&volume)?, "heir", &b"written after the fail-over"[..])?;
        self.step(format!(
            "Killed the writer. The candidate took over and stored a file in {}.",
            render::elapsed(start.elapsed())
        ))?;
        child.wait().map_err(at_path(program))?;
        volume.wait_repaired(TIMEOUT);
        member.leave().unwrap_or_else(warn);
        Ok(())
    }

    fn verify(&self) -> Result<(), CliError> {
        let verification = Volume::open_read_only(self.placement(), &self.options)?.verify();
        if !verification.is_clean() {
            let bad = slots_with_differences(&verification);
            return Err(bug(format!("verify found bad copies in slots {bad:?}")));
        }
        let (records, bytes) = (verification.records, verification.bytes);
        let facts = json!({ "verify": [], "clean": true, "records": records, "bytes": bytes });
        let bytes = render::bytes(bytes);
        self.ctx
            .print(facts, format!("    verify: {records} records, {bytes} in six copies: all complete and identical"))
    }
}

fn slots_with_differences(verification: &Verification) -> BTreeSet<u8> {
    verification.differences.iter().map(|difference| difference.slot.0).collect()
}

/// The temporary volume of the demo.
struct Created {
    scratch: ScratchDir,
    azs: [PathBuf; 3],
    volume: Volume,
    options: Options,
}

/// Makes the volume in `directory`. Without one, it tries several directories, because `quorate` refuses file systems
/// that do not survive a restart; if all are refused, the demo runs in memory.
fn create(ctx: &Context, directory: Option<PathBuf>) -> Result<Created, CliError> {
    let options = ctx.options.clone().pg_size(PG_SIZE);
    if let Some(directory) = directory {
        return create_in(&directory, &options)?.map_err(CliError::from);
    }
    let mut refusal = CliError::new("no directory to work in");
    for parent in [PathBuf::from("."), std::env::temp_dir(), "/var/tmp".into()] {
        match create_in(&parent, &options) {
            Ok(Ok(created)) => return Ok(created),
            Ok(Err(e @ OpenError::FileSystem { .. })) => refusal = e.into(),
            Ok(Err(e)) => return Err(e.into()),
            // The directory cannot be written, for example.
            Err(e) => refusal = e,
        }
    }
    warn(format!("{}; the demo runs in memory instead: specify a directory to run it on a disk", refusal.message));
    create_in(&std::env::temp_dir(), &options.allow_volatile(true))?.map_err(CliError::from)
}

/// The outer error is about the directories, the inner one about the volume.
fn create_in(parent: &Path, options: &Options) -> Result<Result<Created, OpenError>, CliError> {
    let scratch = ScratchDir::create(parent, "demo")?;
    let azs = ["disk-a", "disk-b", "disk-c"].map(|name| scratch.path().join(name));
    for az in &azs {
        std::fs::create_dir(az).map_err(at_path(az))?;
    }
    let volume = Volume::create(Placement::from(azs.clone()), options);
    Ok(volume.map(|volume| Created { scratch, azs, volume, options: options.clone() }))
}
