//! The command `log`: prints the records of a volume's log, one per line.

use crate::cli_error::CliError;
use crate::context::Context;
use crate::help::examples;
use crate::input::common_flags::VOLUME;
use crate::input::unsettled::StateChoice;
use crate::input::volume_path::VolumePath;
use crate::output::render;
use crate::output::stdout;
use quorate::printable::printable;
use quorate::{EpochNumber, LogRecord, Lsn};
use serde_json::{Value, json};
use std::io::{BufWriter, ErrorKind, Write};
use std::ops::ControlFlow;
use std::time::{Duration, SystemTime};

/// Print the records of the log, one per line
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate log db --from 4096"]))]
pub struct LogArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// Start with the record that contains this LSN, or with the next one
    #[arg(long, value_name = "LSN", default_value_t = 0)]
    from: u64,
}

/// `quorate log`: prints the records from the LSN `from` on.
pub fn run(ctx: &Context, arguments: &LogArguments) -> Result<(), CliError> {
    let LogArguments { volume: ref path, from } = *arguments;
    let reader = ctx.open_state(path)?;
    let end = if ctx.state == StateChoice::Settled { reader.settled() } else { reader.visible() };
    let mut output = BufWriter::new(stdout());
    let mut unreadable = 0u64;
    let mut write_error = None;
    reader.log(Lsn(from), |record| {
        let line = match &record {
            Ok(record) if record.lsn >= end => return ControlFlow::Break(()),
            Ok(record) if ctx.json => facts(record).to_string(),
            Ok(record) => render_record(record),
            Err(e) => {
                unreadable += 1;
                if ctx.json {
                    json!({ "error": e.to_string() }).to_string()
                } else {
                    printable(format!("unreadable: {e}"))
                }
            }
        };
        match writeln!(output, "{line}") {
            Ok(()) => ControlFlow::Continue(()),
            Err(e) => {
                write_error = Some(e);
                ControlFlow::Break(())
            }
        }
    });
    match write_error.or_else(|| output.flush().err()) {
        // The reader of the pipe has closed it, as `head` does.
        Some(e) if e.kind() == ErrorKind::BrokenPipe => return Ok(()),
        Some(e) => return Err(CliError::new(format!("cannot write to stdout: {e}"))),
        None => (),
    }
    if unreadable > 0 {
        let places = render::count(unreadable, "part");
        let hint = "make an unavailable disk available again, or run `quorate verify` to see what is damaged";
        return Err(CliError::new(format!(
            "{places} of the log cannot be read, because no slot has a good copy; {hint}"
        )));
    }
    Ok(())
}

fn facts(r: &LogRecord) -> Value {
    json!({
        "lsn": r.lsn.0, "len": r.len, "epoch": r.epoch, "kind": r.kind.to_string(), "page": r.page.map(|p| p.0),
        "offset": r.offset, "payload": r.payload, "prev": r.prev.0, "base": r.base.0, "depth": r.depth,
        "cpl": r.cpl.map(|(us, vdl)| json!({ "wall_us": us, "vdl": vdl.0 })),
    })
}

fn render_record(r: &LogRecord) -> String {
    let mut line = format!("{:>14} len {:<6} epoch {} {:<8}", r.lsn.0, r.len, EpochNumber(r.epoch), r.kind.to_string());
    if let Some(page) = r.page {
        line += &format!(" page {page} prev {} base {} depth {}", r.prev, r.base, r.depth);
        if r.payload > 0 {
            line += &format!(" bytes {}..{}", r.offset, r.offset as usize + r.payload);
        }
    }
    if let Some((wall_us, vdl)) = r.cpl {
        let time = SystemTime::UNIX_EPOCH + Duration::from_micros(wall_us);
        line += &format!(" cpl {} vdl {vdl}", render::time_column(time));
    }
    line
}
