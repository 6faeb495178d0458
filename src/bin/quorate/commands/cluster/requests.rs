//! Sends the requests of the command `cluster` to a running `serve`, and prints its answers.

mod moving;
mod rehearsing;

pub use rehearsing::rehearse_state;

use super::{ClusterCommand, RehearsalArguments, ServerResult, print_unchanged};
use crate::cli_error::CliError;
use crate::cluster::config::ServerChoice;
use crate::cluster::control;
use crate::commands::settings::Settings;
use crate::commands::settings::{self, Setting};
use crate::context::{Context, warn};
use crate::input::past_state::Found;
use crate::input::volume_path::VolumePath;
use crate::output::render;
use quorate::Lsn;
use quorate::backup::{Archive, Backup, Bucket, ship_most};
use serde_json::{Value, json};
use std::time::Duration;

pub fn run(ctx: &Context, command: ClusterCommand) -> Result<(), CliError> {
    let (volume, request) = match command {
        ClusterCommand::Import(arguments) => return moving::import(ctx, &arguments),
        ClusterCommand::Upgrade { volume, bindir, rehearsal } => {
            return moving::upgrade(ctx, &volume, bindir.as_deref(), rehearsal);
        }
        ClusterCommand::Status { volume } => (volume, json!({ "request": "status" })),
        ClusterCommand::Restart { volume, rehearsal, options } => {
            // They will be stored, so what cannot be is refused before the server stops.
            let choice = ServerChoice { bindir: None, options: options.iter().map(Into::into).collect() };
            Settings::default().set_server_choice(&choice)?;
            let removes_options = options.is_empty() && std::env::args_os().any(|word| word == "--");
            let request = json!({ "request": "restart", "options": options, "removes_options": removes_options });
            rehearse(ctx, &volume, &request, rehearsal)?;
            if rehearsal.dry_run {
                return print_unchanged(ctx);
            }
            (volume, request)
        }
    };
    let is_status = request["request"] == "status";
    let mut status = ask(ctx, &volume, request)?;
    if is_status && settings::read(ctx, &volume).is_ok_and(|settings| settings.get(Setting::Backup).is_some()) {
        let sites = ask(ctx, &volume, json!({ "request": "sites" }));
        status["sites"] = sites.unwrap_or_else(|e| json!({ "error": e.message }));
    }
    let lines = lines(&status);
    ctx.print_lines(status, lines)
}

fn ask(ctx: &Context, volume: &VolumePath, request: Value) -> Result<Value, CliError> {
    Ok(served(ctx, volume)?.ask(request)?)
}

fn rehearse(ctx: &Context, volume: &VolumePath, request: &Value, flags: RehearsalArguments) -> Result<(), CliError> {
    if flags.no_rehearsal { Ok(()) } else { rehearsing::by_serve(served(ctx, volume)?, request, flags) }
}

fn served(ctx: &Context, volume: &VolumePath) -> Result<control::Served, CliError> {
    control::find_at_any_site(|| ctx.open_reader(volume))?.ok_or_else(|| {
        let name = volume.to_argument();
        CliError::new(format!(
            "{}: no `quorate serve` is the writer of this volume; start one, or check its log",
            name.display()
        ))
    })
}

/// Has the `serve` that writes the volume stop its servers, go back, and start them again. Returns the LSN that undoes it,
/// or none if no `serve` writes the volume.
pub fn rewind(ctx: &Context, path: &VolumePath, to: &Found) -> Result<Option<(u64, ServerResult)>, CliError> {
    let Some(served) = control::find(|| ctx.open_reader(path))? else { return Ok(None) };
    let answer = served.ask(rehearsing::request_for("rewind", Some(to)))?;
    let undo = answer["undo"]
        .as_u64()
        .ok_or_else(|| CliError::new("`quorate serve` did not report how to undo the rewind"))?;
    Ok(Some((undo, server_after("the volume was rewound", &answer))))
}

/// Has the `serve` that writes the fork `name` at `path` reset it. Returns none if there is no such process.
pub fn reset(
    ctx: &Context,
    path: &VolumePath,
    name: &str,
    at: Option<&Found>,
) -> Result<Option<ServerResult>, CliError> {
    let Some(served) = control::find(|| ctx.open_reader(path))? else { return Ok(None) };
    let mut request = rehearsing::request_for("reset", at);
    request["fork"] = name.into();
    Ok(Some(server_after("the fork was reset", &served.ask(request)?)))
}

fn server_after(step: &str, answer: &Value) -> ServerResult {
    answer["trouble"].as_str().map_or(Ok(()), |why| {
        Err(CliError::partial(format!("{step}, but its server is not running as it should: {why}")))
    })
}

/// Has the `serve` that writes the volume stop its servers, and give the volume up. Returns the last state, or none if no
/// `serve` can be asked for that.
pub fn switch(
    ctx: &Context,
    path: &VolumePath,
    bucket: &Bucket,
    plain: bool,
    to: Option<&str>,
) -> Result<Option<Lsn>, CliError> {
    let find = || control::find(|| ctx.open_reader(path)).inspect_err(|e| warn(&e.message)).ok().flatten();
    let status = find().map(|served| served.ask(json!({ "request": "status" }))).transpose()?;
    if status.is_none() {
        return Ok(None);
    }
    // Neither a bucket that is away nor a long upload may keep the server stopped.
    if settings::health(ctx, path)?.synchronous.is_some() {
        Archive::open(bucket.clone(), &ctx.options)?;
    } else if settings::read(ctx, path)?.get(Setting::Backup).is_some() {
        ship_most(&path.0, &Backup::to(bucket.clone()).plain(plain).drill(Duration::MAX), &ctx.options)?;
    } else {
        // Another process ships, so `serve` may lack the credentials.
        return Ok(None);
    }
    Ok(ask(ctx, path, json!({ "request": "switch", "to": to }))?.as_u64().map(Lsn))
}

/// The peers of the server, if a `serve` runs it now.
pub fn peers(ctx: &Context, path: &VolumePath) -> Vec<String> {
    // The rewind itself reports a `serve` that cannot be reached.
    let Ok(Some(served)) = control::find(|| ctx.open_reader(path)) else { return Vec::new() };
    let answer = served
        .ask(json!({ "request": "peers" }))
        .inspect_err(|e| warn(format!("cannot list the server's external replicas: {e}")));
    answer.ok().and_then(|peers| serde_json::from_value(peers).ok()).unwrap_or_default()
}

fn lines(status: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), String::from);
    let count = |value: &Value, noun| render::count(value.as_u64().unwrap_or(0), noun);
    let process = |pid: &Value| pid.as_u64().map(|pid| format!(", process {pid}")).unwrap_or_default();
    let socket = |path: &Value| path.as_str().map(|path| format!(" and {path}")).unwrap_or_default();
    let endpoint = |e: &Value| {
        format!("{}{}, {}", text(&e["address"]), socket(&e["socket"]), count(&e["connections"], "connection"))
    };
    let list = |name: &str| status[name].as_array().cloned().unwrap_or_default();
    let lag = |of: &Value| {
        let lag = of["lag_seconds"].as_f64().and_then(|lag| Duration::try_from_secs_f64(lag).ok());
        lag.map(|lag| format!(", lag {}", render::elapsed(lag))).unwrap_or_default()
    };
    let site = &status["site"];
    let role = site["role"].as_str().filter(|role| *role != "primary");
    let primary = site["primary"].as_str().map(|address| format!(" of {address}")).unwrap_or_default();

    let mut rows = vec![("serve".into(), format!("process {}", status["pid"]))];
    rows.extend(list("standbys").iter().map(|pid| ("candidate".into(), format!("process {pid}"))));
    rows.extend(role.map(|role| ("site".into(), format!("{}{primary}{}", role.replace('_', " "), lag(site)))));
    rows.extend(site["last_commit"].as_str().map(|time| ("last commit".into(), time.into())));
    let verb = if status["server"] == "failed" { "has" } else { "is" };
    let server =
        format!("{} {verb} {}{}", text(&status["engine"]), text(&status["server"]), process(&status["server_pid"]));
    rows.push(("server".into(), format!("{server}; {}", count(&status["crashes"], "failure"))));
    rows.extend(status["data"].as_str().map(|data| ("files".into(), data.into())));
    rows.push(("writer".into(), if role.is_some() { "closed".into() } else { endpoint(&status["writer"]) }));
    if status["reader"].is_object() {
        rows.push(("reader".into(), format!("{}; readers {}", endpoint(&status["reader"]), text(&status["readers"]))));
    }
    for replica in list("replicas") {
        let lag = lag(&replica);
        let own = render::bytes(replica["own_bytes"].as_u64().unwrap_or(0));
        let connections = count(&replica["connections"], "connection");
        let state =
            format!("{}{}{lag}, {connections}, has written {own}", text(&replica["state"]), process(&replica["pid"]));
        rows.push((format!("replica {}", replica["number"]), state));
    }
    let sites = &status["sites"];
    for (index, site) in sites["list"].as_array().into_iter().flatten().enumerate() {
        let state = text(&site["state"]).replace('_', " ");
        let tier = site["tier"].as_u64().map(|tier| format!(", tier {tier}")).unwrap_or_default();
        let problem = site["problem"].as_str().map(|why| format!("; {why}")).unwrap_or_default();
        let label = if index == 0 { "sites" } else { "" };
        rows.push((label.into(), format!("{}: {state}{tier}, LSN {}{problem}", text(&site["name"]), site["lsn"])));
    }
    rows.extend(sites["error"].as_str().map(|why| ("sites".into(), format!("unknown: {why}"))));
    rows.extend((sites["paused"] == true).then(|| ("failover".into(), "paused".into())));
    let problems =
        ["trouble", "replica_trouble", "fail_over_trouble"].into_iter().filter_map(|name| status[name].as_str());
    rows.extend(problems.map(|why| ("problem".into(), why.into())));
    rows.iter().map(|(label, text): &(String, String)| format!("{label:11} {text}")).collect()
}
