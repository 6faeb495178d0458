//! The command line: the global flags, and the list of commands. Each command has its arguments beside its code.

use crate::cli_error::CliError;
use crate::commands::files::import;
use crate::commands::history::clone;
use crate::commands::info::log;
use crate::commands::repair::{branches, compact, moving, replace, verify};
use crate::commands::tables::load;
use crate::commands::{backup, create, demo, files, history, info, keys, processes, repair, tables};
use crate::context::Context;
use crate::dev::{bench, torture};
use clap::{Args, CommandFactory, Parser, Subcommand};
use std::path::PathBuf;

const FIRST_STEPS: &str = "\
First steps:
  quorate demo                      see a volume survive the loss of three of its six copies
  quorate create DIR                make a volume in an empty directory, or in a new one
  quorate import DIR FILE           store a file in it
  quorate info DIR                  see its state

Exit status: 0 on success, 2 if the command line is wrong, 1 if anything else fails; `info --check` has its own.";

#[derive(Parser)]
#[command(name = "quorate", version, about = "A storage volume in six verified copies", after_help = FIRST_STEPS)]
#[command(max_term_width = 100)]
pub struct Cli {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: CliCommand,
}

#[derive(Args)]
pub struct Global {
    /// Print results as JSON, one object per line
    #[arg(long, global = true)]
    pub json: bool,
    /// Read the branch whose name begins so, although the volume went on apart from it: see `branches`
    #[arg(long, global = true, value_name = "BRANCH")]
    pub branch: Option<String>,
    /// A key of an encrypted volume: its file, `env:VARIABLE` or `passphrase:FILE`; may be repeated [default: $QUORATE_KEY_FILE]
    #[arg(long = "key", global = true, value_name = "KEY_FILE")]
    pub key_files: Vec<PathBuf>,
    /// Record opens, snapshots, rewinds and the like in this file [default: $QUORATE_AUDIT_FILE]
    #[arg(long, global = true, value_name = "FILE")]
    pub audit: Option<PathBuf>,
    /// Pack the pages that are written with LZ4 [default for sqlite, postgres and mariadb without a key]
    #[arg(long, global = true)]
    pub pack: bool,
    /// Do not pack the pages that are written
    #[arg(long, global = true, conflicts_with = "pack")]
    pub no_pack: bool,
    /// Write small commits to four copies at once, and to the other two about 20 ms later [default for sqlite, postgres and mariadb]
    #[arg(long, global = true)]
    pub stagger: bool,
    /// Write each commit to all six copies at once
    #[arg(long, global = true, conflicts_with = "stagger")]
    pub no_stagger: bool,
    /// Use threads for I/O, although io_uring is available
    #[arg(long, global = true, hide = true)]
    pub threads: bool,
    /// Read what is left when too few copies are good, and write nothing: for ls, export, info and other commands that read
    #[arg(long, global = true)]
    pub rescue: bool,
    /// Read all of the log, also changes that the next writer may discard [default: if they may have been acknowledged]
    #[arg(long, global = true)]
    pub visible: bool,
    /// Read only changes that are certain to stay. After a kill the last acknowledged ones may be missing
    #[arg(long, global = true, conflicts_with = "visible")]
    pub settled: bool,
    /// Allow directories that do not survive a restart
    #[arg(long, global = true, hide = true)]
    pub allow_volatile: bool,
    /// Shift this process's wall clock, for `torture`
    #[arg(long, global = true, hide = true, value_name = "SECONDS", default_value_t = 0)]
    pub clock_shift: i64,
}

#[derive(Subcommand)]
pub enum CliCommand {
    Demo(demo::DemoArguments),
    Create(create::CreateArguments),
    Import(import::ImportArguments),
    Ls(files::LsArguments),
    Export(files::ExportArguments),
    Rm(files::RmArguments),
    Tables(tables::TablesArguments),
    Put(tables::PutArguments),
    Get(tables::GetArguments),
    Delete(tables::DeleteArguments),
    Scan(tables::ScanArguments),
    Dump(tables::DumpArguments),
    Load(load::LoadArguments),
    #[cfg(feature = "sqlite")]
    Sqlite(crate::commands::sqlite::SqliteArguments),
    #[cfg(feature = "mount")]
    #[command(flatten)]
    Server(crate::commands::server::ServerCommand),
    #[cfg(feature = "mount")]
    Mount(crate::commands::mount::MountArguments),
    Snapshot(history::SnapshotArguments),
    Snapshots(history::SnapshotsArguments),
    Forget(history::ForgetArguments),
    Window(history::WindowArguments),
    Backtrack(history::BacktrackArguments),
    Clone(clone::CloneArguments),
    Diff(history::DiffArguments),
    History(history::HistoryArguments),
    Info(info::InfoArguments),
    Log(log::LogArguments),
    Verify(verify::VerifyArguments),
    Repair(repair::RepairArguments),
    Scrub(repair::ScrubArguments),
    Compact(compact::CompactArguments),
    Replace(replace::ReplaceArguments),
    Move(moving::MoveArguments),
    Branches(branches::BranchesArguments),
    Choose(branches::ChooseArguments),
    Reseal(keys::ResealArguments),
    Key {
        #[command(subcommand)]
        what: keys::KeyCommand,
    },
    #[command(flatten)]
    Bucket(backup::BucketCommand),
    #[command(flatten)]
    Process(processes::ProcessCommand),
    Torture(torture::TortureArguments),
    TortureNode(torture::node::NodeArguments),
    Bench(bench::BenchArguments),
    BenchChild(bench::child::BenchChildArguments),
    #[cfg(feature = "sim")]
    Sim(crate::dev::sim::SimArguments),
    #[cfg(feature = "sim")]
    Explore(crate::dev::explore::ExploreArguments),
    #[cfg(all(feature = "sim", quorate_bugs))]
    Bugs(crate::dev::bugs::BugsArguments),
}

impl CliCommand {
    /// Whether it works on an encrypted volume without a key.
    pub fn needs_no_key(&self) -> bool {
        use CliCommand::{Branches, Choose, Info, Log, Move, Repair, Replace, Scrub, Verify};
        matches!(self, Info(_) | Verify(_) | Log(_) | Branches(_) | Choose(_))
            || matches!(self, Repair(_) | Scrub(_) | Replace(_) | Move(_) | CliCommand::Process(_))
            || matches!(self, CliCommand::Bucket(command) if command.needs_no_key())
    }

    /// Whether `--rescue` can be used with it: it writes nothing into the volume.
    pub fn only_reads(&self) -> bool {
        #[cfg(feature = "sqlite")]
        if let CliCommand::Sqlite(arguments) = self {
            return arguments.export.is_some();
        }
        use CliCommand::{Clone, Diff, Dump, Export, Get, History, Info, Log, Ls, Scan, Snapshots, Tables, Verify};
        matches!(
            self,
            Ls(_)
                | Export(_)
                | Info(_)
                | Verify(_)
                | Log(_)
                | History(_)
                | Snapshots(_)
                | Diff(_)
                | Clone(_)
                | Tables(_)
                | Get(_)
                | Scan(_)
                | Dump(_)
                | CliCommand::Bucket(backup::BucketCommand::Restore(_))
        )
    }

    pub fn run(self, ctx: Context) -> Result<(), CliError> {
        match self {
            CliCommand::Demo(arguments) => demo::run(&ctx, &arguments),
            CliCommand::Create(arguments) => create::run(&ctx, &arguments),
            CliCommand::Import(arguments) => import::run(&ctx, &arguments),
            CliCommand::Ls(arguments) => files::ls(&ctx, &arguments),
            CliCommand::Export(arguments) => files::export(&ctx, &arguments),
            CliCommand::Rm(arguments) => files::rm(&ctx, &arguments),
            CliCommand::Tables(arguments) => tables::list(&ctx, &arguments),
            CliCommand::Put(arguments) => tables::put(&ctx, &arguments),
            CliCommand::Get(arguments) => tables::get(&ctx, &arguments),
            CliCommand::Delete(arguments) => tables::delete(&ctx, &arguments),
            CliCommand::Scan(arguments) => tables::scan(&ctx, &arguments),
            CliCommand::Dump(arguments) => tables::dump(&ctx, &arguments),
            CliCommand::Load(arguments) => load::run(&ctx, &arguments),
            #[cfg(feature = "sqlite")]
            CliCommand::Sqlite(arguments) => crate::commands::sqlite::run(&ctx, &arguments),
            #[cfg(feature = "mount")]
            CliCommand::Server(command) => crate::commands::server::run(ctx, &command),
            #[cfg(feature = "mount")]
            CliCommand::Mount(arguments) => crate::commands::mount::run(ctx, &arguments),
            CliCommand::Snapshot(arguments) => history::snapshot(&ctx, &arguments),
            CliCommand::Snapshots(arguments) => history::snapshots(&ctx, &arguments),
            CliCommand::Forget(arguments) => history::delete_snapshot(&ctx, &arguments),
            CliCommand::Window(arguments) => history::set_window(&ctx, &arguments),
            CliCommand::Backtrack(arguments) => history::backtrack(&ctx, &arguments),
            CliCommand::Clone(arguments) => clone::run(&ctx, &arguments),
            CliCommand::Diff(arguments) => history::diff(&ctx, &arguments),
            CliCommand::History(arguments) => history::history(&ctx, &arguments),
            CliCommand::Info(arguments) => info::run(&ctx, &arguments),
            CliCommand::Log(arguments) => log::run(&ctx, &arguments),
            CliCommand::Verify(arguments) => verify::run(&ctx, &arguments),
            CliCommand::Repair(arguments) => repair::repair(&ctx, &arguments),
            CliCommand::Scrub(arguments) => repair::scrub(&ctx, &arguments),
            CliCommand::Compact(arguments) => compact::run(&ctx, &arguments),
            CliCommand::Replace(arguments) => replace::run(&ctx, &arguments),
            CliCommand::Move(arguments) => moving::run(&ctx, &arguments),
            CliCommand::Branches(arguments) => branches::list(&ctx, &arguments),
            CliCommand::Choose(arguments) => branches::choose(&ctx, &arguments),
            CliCommand::Reseal(arguments) => keys::reseal(ctx, &arguments),
            CliCommand::Key { what } => keys::run(ctx, what),
            CliCommand::Bucket(command) => backup::run(&ctx, command),
            CliCommand::Process(command) => processes::run(&ctx, command),
            CliCommand::Torture(arguments) => torture::run(&ctx, &arguments),
            CliCommand::TortureNode(arguments) => torture::node::run(&ctx, &arguments),
            CliCommand::Bench(arguments) => bench::run(ctx, arguments),
            CliCommand::BenchChild(arguments) => bench::child::run(&ctx, &arguments),
            #[cfg(feature = "sim")]
            CliCommand::Sim(arguments) => crate::dev::sim::run(&ctx, arguments),
            #[cfg(feature = "sim")]
            CliCommand::Explore(arguments) => crate::dev::explore::run(&ctx, &arguments),
            #[cfg(all(feature = "sim", quorate_bugs))]
            CliCommand::Bugs(arguments) => crate::dev::bugs::run(&ctx, &arguments),
        }
    }
}

/// The commands that this build lacks, each with the feature that it needs.
pub const LACKING: &[(&str, &str)] = &[
    #[cfg(not(feature = "sqlite"))]
    ("sqlite", "sqlite"),
    #[cfg(not(feature = "mount"))]
    ("mount", "mount"),
    #[cfg(not(feature = "mount"))]
    ("postgres", "mount"),
    #[cfg(not(feature = "mount"))]
    ("mariadb", "mount"),
];

/// The parser. A command that this build lacks takes any arguments.
pub fn parser() -> clap::Command {
    let rest = clap::Arg::new("rest").num_args(0..).allow_hyphen_values(true).hide(true);
    let lacking = LACKING.iter().map(|(name, feature)| {
        clap::Command::new(name).about(format!("Needs the feature `{feature}`")).arg(rest.clone())
    });
    Cli::command().subcommands(lacking)
}
