//! The command line: the global flags, and the list of commands. Each command has its arguments beside its code.

use crate::cli_error::CliError;
use crate::commands::files::import;
use crate::commands::history::clone;
use crate::commands::info::log;
use crate::commands::repair::{branches, cold, compact, moving, replace, verify};
use crate::commands::settings;
use crate::commands::tables::load;
use crate::commands::{
    backup, cluster, create, demo, files, forks, history, info, keys, mount, processes, repair, serve, server, sqlite,
    tables, token,
};
use crate::context::Context;
use crate::dev::{bench, torture};
use crate::help::{completions, man};
use clap::{Args, Parser, Subcommand};
use std::path::PathBuf;

#[derive(Parser)]
#[command(name = "quorate", version, about = "Keep tables, files and databases in six verified copies")]
#[command(max_term_width = 100)]
pub struct Cli {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: CliCommand,
}

#[derive(Args)]
#[command(next_help_heading = "Global options")]
pub struct Global {
    /// Print results as JSON, one object per line
    #[arg(long, global = true)]
    pub json: bool,
    /// Encryption key: a key file, `env:VARIABLE`, `passphrase:FILE` or `program:FILE`. Can be repeated [default:
    /// $QUORATE_KEY_FILE]
    #[arg(long = "key", global = true, value_name = "KEY_FILE")]
    pub key_files: Vec<PathBuf>,
    /// Record opens, snapshots, rewinds and similar events in this file [default: $QUORATE_AUDIT_FILE]
    #[arg(long, global = true, value_name = "FILE")]
    pub audit: Option<PathBuf>,
    /// Compress written pages with LZ4 [default for SQL and for new stores, unless there is a key]
    #[arg(long, global = true)]
    pub pack: bool,
    /// Do not compress written pages
    #[arg(long, global = true, conflicts_with = "pack")]
    pub no_pack: bool,
    /// For small commits, defer two of the six copies by about 20 ms [default for sqlite, serve, postgres and mariadb]
    #[arg(long, global = true)]
    pub stagger: bool,
    /// Write each commit to all six copies immediately
    #[arg(long, global = true, conflicts_with = "stagger")]
    pub no_stagger: bool,
    /// Keep the log near 1.2 times the live data, at the cost of more I/O [default: up to 2 times, if there is space]
    #[arg(long, global = true)]
    pub eager_reclaim: bool,
    /// Use threads for I/O, even if io_uring is available
    #[arg(long, global = true)]
    pub threads: bool,
    /// Read the remaining data when too few copies are intact, without writing anything
    #[arg(long, global = true)]
    pub rescue: bool,
    /// Read the diverged branch whose name has this prefix (see `branches`)
    #[arg(long, global = true, value_name = "BRANCH")]
    pub branch: Option<String>,
    /// Operate on this named fork of VOLUME (see `fork`)
    #[arg(long, global = true, value_name = "NAME")]
    pub fork: Option<String>,
    /// Include recent changes that the next writer may discard [default: only if they may have been acknowledged]
    #[arg(long, global = true)]
    pub visible: bool,
    /// Read only changes that are final. After a crash, the last acknowledged ones may be missing
    #[arg(long, global = true, conflicts_with = "visible")]
    pub settled: bool,
    /// Allow directories that do not survive a reboot, such as those on a tmpfs
    #[arg(long, global = true)]
    pub allow_volatile: bool,
    /// Override deletion protection, or let `follow` and `promote` discard commits
    #[arg(long, global = true)]
    pub destroy: bool,
    /// Shift this process's wall clock, for `torture`
    #[arg(long, global = true, hide = true, value_name = "SECONDS", default_value_t = 0)]
    pub clock_shift: i64,
    /// Make calls hang on the directory that this link points to, for `torture`. It must be the first argument
    #[arg(long, global = true, hide = true, value_name = "LINK")]
    pub hung_disk: Option<PathBuf>,
}

#[derive(Subcommand)]
pub enum CliCommand {
    Demo(demo::DemoArguments),
    Create(create::CreateArguments),
    Settings(settings::SettingsArguments),
    Import(import::ImportArguments),
    Ls(files::LsArguments),
    Export(files::ExportArguments),
    Rm(files::RmArguments),
    Tables(tables::TablesArguments),
    Put(tables::PutArguments),
    Get(tables::GetArguments),
    Delete(tables::DeleteArguments),
    Drop(tables::DropArguments),
    Scan(tables::ScanArguments),
    Dump(tables::DumpArguments),
    Load(load::LoadArguments),
    Sqlite(sqlite::SqliteArguments),
    Serve(Box<serve::ServeArguments>),
    Cluster {
        #[command(subcommand)]
        what: cluster::ClusterCommand,
    },
    Token(token::TokenArguments),
    #[command(flatten)]
    Server(server::ServerCommand),
    Mount(mount::MountArguments),
    Snapshot(history::SnapshotArguments),
    Snapshots(history::SnapshotsArguments),
    Forget(history::ForgetArguments),
    Window(history::WindowArguments),
    Backtrack(history::BacktrackArguments),
    Clone(clone::CloneArguments),
    Fork(forks::ForkArguments),
    Forks(forks::ForksArguments),
    Diff(history::DiffArguments),
    History(history::HistoryArguments),
    Info(info::InfoArguments),
    Log(log::LogArguments),
    Verify(verify::VerifyArguments),
    Repair(repair::RepairArguments),
    Scrub(repair::ScrubArguments),
    Compact(compact::CompactArguments),
    Cold(cold::ColdArguments),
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
    Completions(completions::CompletionsArguments),
    Man(man::ManArguments),
    Torture(torture::TortureArguments),
    TortureNode(torture::node::NodeArguments),
    Bench(bench::BenchArguments),
    BenchChild(bench::second_process::BenchChildArguments),
    #[cfg(feature = "sim")]
    Sim(crate::dev::sim::SimArguments),
    #[cfg(feature = "sim")]
    Explore(crate::dev::explore::ExploreArguments),
    #[cfg(all(feature = "sim", quorate_bugs))]
    Bugs(crate::dev::bugs::BugsArguments),
}

impl CliCommand {
    pub fn run(self, ctx: Context) -> Result<(), CliError> {
        match self {
            CliCommand::Demo(arguments) => demo::run(&ctx, &arguments),
            CliCommand::Create(arguments) => create::run(&ctx, &arguments),
            CliCommand::Settings(arguments) => settings::run(&ctx, &arguments),
            CliCommand::Import(arguments) => import::run(&ctx, &arguments),
            CliCommand::Ls(arguments) => files::ls(&ctx, &arguments),
            CliCommand::Export(arguments) => files::export(&ctx, &arguments),
            CliCommand::Rm(arguments) => files::rm(&ctx, &arguments),
            CliCommand::Tables(arguments) => tables::list(&ctx, &arguments),
            CliCommand::Put(arguments) => tables::put(&ctx, &arguments),
            CliCommand::Get(arguments) => tables::get(&ctx, &arguments),
            CliCommand::Delete(arguments) => tables::delete(&ctx, &arguments),
            CliCommand::Drop(arguments) => tables::drop_table(&ctx, &arguments),
            CliCommand::Scan(arguments) => tables::scan(&ctx, &arguments),
            CliCommand::Dump(arguments) => tables::dump(&ctx, &arguments),
            CliCommand::Load(arguments) => load::run(&ctx, &arguments),
            CliCommand::Sqlite(arguments) => sqlite::run(&ctx, &arguments),
            CliCommand::Serve(arguments) => serve::run(ctx, &arguments),
            CliCommand::Cluster { what } => cluster::run(&ctx, what),
            CliCommand::Token(arguments) => token::run(&ctx, &arguments),
            CliCommand::Server(command) => server::run(ctx, &command),
            CliCommand::Mount(arguments) => mount::run(ctx, &arguments),
            CliCommand::Snapshot(arguments) => history::snapshot(&ctx, &arguments),
            CliCommand::Snapshots(arguments) => history::snapshots(&ctx, &arguments),
            CliCommand::Forget(arguments) => history::delete_snapshot(&ctx, &arguments),
            CliCommand::Window(arguments) => history::set_window(&ctx, &arguments),
            CliCommand::Backtrack(arguments) => history::backtrack(&ctx, &arguments),
            CliCommand::Clone(arguments) => clone::run(&ctx, &arguments),
            CliCommand::Fork(arguments) => forks::fork(&ctx, &arguments),
            CliCommand::Forks(arguments) => forks::list(&ctx, &arguments),
            CliCommand::Diff(arguments) => history::diff(&ctx, &arguments),
            CliCommand::History(arguments) => history::history(&ctx, &arguments),
            CliCommand::Info(arguments) => info::run(&ctx, &arguments),
            CliCommand::Log(arguments) => log::run(&ctx, &arguments),
            CliCommand::Verify(arguments) => verify::run(&ctx, &arguments),
            CliCommand::Repair(arguments) => repair::repair(&ctx, &arguments),
            CliCommand::Scrub(arguments) => repair::scrub(&ctx, &arguments),
            CliCommand::Compact(arguments) => compact::run(&ctx, &arguments),
            CliCommand::Cold(arguments) => cold::run(&ctx, &arguments),
            CliCommand::Replace(arguments) => replace::run(&ctx, &arguments),
            CliCommand::Move(arguments) => moving::run(&ctx, &arguments),
            CliCommand::Branches(arguments) => branches::list(&ctx, &arguments),
            CliCommand::Choose(arguments) => branches::choose(&ctx, &arguments),
            CliCommand::Reseal(arguments) => keys::reseal(ctx, &arguments),
            CliCommand::Key { what } => keys::run(ctx, what),
            CliCommand::Bucket(command) => backup::run(&ctx, command),
            CliCommand::Process(command) => processes::run(&ctx, command),
            CliCommand::Completions(arguments) => completions::run(&arguments),
            CliCommand::Man(arguments) => man::run(&ctx, &arguments),
            CliCommand::Torture(arguments) => torture::run(&ctx, &arguments),
            CliCommand::TortureNode(arguments) => torture::node::run(&ctx, &arguments),
            CliCommand::Bench(arguments) => bench::run(ctx, arguments),
            CliCommand::BenchChild(arguments) => bench::second_process::run(&ctx, &arguments),
            #[cfg(feature = "sim")]
            CliCommand::Sim(arguments) => crate::dev::sim::run(&ctx, arguments),
            #[cfg(feature = "sim")]
            CliCommand::Explore(arguments) => crate::dev::explore::run(&ctx, &arguments),
            #[cfg(all(feature = "sim", quorate_bugs))]
            CliCommand::Bugs(arguments) => crate::dev::bugs::run(&ctx, &arguments),
        }
    }
}
