//! The cluster's part of the metrics and of the status page.

use super::site_list;
use crate::cluster::report::{ClusterStatus, EndpointStatus, ReplicaState, ReplicaStatus, ServerState, ServingRole};
use crate::commands::processes::metrics::Gauges;
use crate::commands::processes::metrics::html::{
    Html, Tone, badge, element, message, pairs, remark, section, table, text,
};
use crate::output::render;
use quorate::backup::{SiteRecord, Sites};

/// The labels of a sample, and its value.
type ClusterSample = (String, f64);

fn endpoints(status: &ClusterStatus) -> impl Iterator<Item = (&'static str, EndpointStatus)> {
    [("writer", status.writer)].into_iter().chain(status.reader.map(|reader| ("reader", reader)))
}

/// The metrics in Prometheus's format.
pub fn metrics(status: &ClusterStatus) -> String {
    use ServerState::{Asleep, Failed, Off, Rewinding, Running, Starting, Stopping};
    let one = |value: f64| vec![(String::new(), value)];
    let each_replica = |value: fn(&ReplicaStatus) -> Option<f64>| -> Vec<ClusterSample> {
        status.replicas.iter().filter_map(|r| Some((format!("{{replica=\"{}\"}}", r.number), value(r)?))).collect()
    };
    let states = [Off, Starting, Running, Stopping, Asleep, Rewinding, Failed]
        .map(|state| (format!("{{state=\"{}\"}}", state.name()), f64::from(state == status.server)));
    let connections = endpoints(status).map(|(name, e)| (format!("{{endpoint=\"{name}\"}}"), e.connections as f64));
    let serving = status.replicas.iter().filter(|replica| replica.state == ReplicaState::Serving).count();
    let roles = [ServingRole::Primary, ServingRole::NoLease, ServingRole::Standby, ServingRole::Waiting]
        .map(|role| (format!("{{role=\"{}\"}}", role.name()), f64::from(role == status.site.role)));
    // An alert must also fire for a site that has never caught up.
    let unknown = (status.site.role == ServingRole::Standby).then_some(f64::INFINITY);
    let site_lag = status.site.lag.map(|lag| lag.as_secs_f64()).or(unknown).map(one).unwrap_or_default();
    let families = [
        ("site_role", "1 for the role of this site", roles.to_vec()),
        ("site_lag_seconds", "Time since this standby site was last up to date with the bucket", site_lag),
        ("server_state", "1 for the state of the database server", states.to_vec()),
        ("server_crashes_total", "Unexpected server exits and failed starts", one(status.crashes as f64)),
        ("server_wakes_total", "Times a connection woke the server", one(status.wakes as f64)),
        ("endpoint_connections", "Connections to the endpoint, including waiting ones", connections.collect()),
        ("replicas_min", "Configured minimum number of replicas", one(status.readers.min as f64)),
        ("replicas_max", "Configured maximum number of replicas", one(status.readers.max as f64)),
        ("replicas_serving", "Replicas that accept new connections", one(serving as f64)),
        ("replica_lag_seconds", "How far the replica is behind", each_replica(|r| r.lag.map(|lag| lag.as_secs_f64()))),
        ("replica_connections", "Connections to the replica", each_replica(|r| Some(r.connections as f64))),
        (
            "replica_own_bytes",
            "Bytes that the replica has written to its fork",
            each_replica(|r| Some(r.own_bytes as f64)),
        ),
    ];
    let mut text = String::new();
    for (name, help, samples) in families {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        text += &format!("# HELP quorate_{name} {help}\n# TYPE quorate_{name} {kind}\n");
        text.extend(samples.iter().map(|(labels, value)| format!("quorate_{name}{labels} {value}\n")));
    }
    text
}

/// Adds the cluster's values to the charts.
pub fn add_lags(status: &ClusterStatus, gauges: &mut Gauges) {
    gauges.replica_lag = status.replicas.iter().filter_map(|replica| replica.lag).max().map(|lag| lag.as_secs_f64());
    gauges.standby_lag = status.site.lag.map(|lag| lag.as_secs_f64());
}

/// The sections of the status page.
pub fn sections(status: &ClusterStatus) -> Html {
    let tone = match status.server {
        ServerState::Running if status.problem.is_none() => Tone::Good,
        ServerState::Running | ServerState::Failed => Tone::Critical,
        _ => Tone::Plain,
    };
    let counts = [render::count(status.crashes, "failure"), render::count(status.wakes, "wake-up")];
    let mut facts = vec![(status.engine, badge(tone, status.server.name())), ("Since start", text(counts.join(", ")))];
    facts.extend(
        (status.site.role != ServingRole::Primary).then(|| ("Site", text(status.site.role.name().replace('_', " ")))),
    );
    facts.extend(status.problem.iter().map(|problem| ("Cause", message(problem))));
    let row =
        |(name, e): (&str, EndpointStatus)| [text(name), element("code", "", [text(e.address)]), text(e.connections)];
    let endpoints = table(["Endpoint", "Address", "Connections"], endpoints(status).map(row));
    Html::from_iter([section("Server and endpoints", [pairs(facts), endpoints]), replicas(status)])
}

/// The section with the other sites. It is empty if there are none.
pub fn sites(sites: Option<Result<Sites, String>>) -> Html {
    let sites = match sites {
        Some(Ok(sites)) if !sites.records.is_empty() => sites,
        Some(Err(error)) => return section("Sites", [message(&format!("The sites cannot be listed: {error}"))]),
        _ => return Html::from_iter([]),
    };
    let row = |record: &SiteRecord| {
        let problem = site_list::problem(record);
        let tone = match problem {
            Some(_) => Tone::Warning,
            None if record.is_primary || record.is_ready() => Tone::Good,
            None => Tone::Plain,
        };
        let state = badge(tone, site_list::state(record).replace('_', " "));
        [text(&record.name), state, text(record.lsn), message(problem.unwrap_or_default())]
    };
    let all = table(["Site", "State", "LSN", "Problem"], sites.records.iter().map(row));
    section("Sites", [all].into_iter().chain(sites.is_paused.then(|| remark("Automatic failover is paused."))))
}

fn replicas(status: &ClusterStatus) -> Html {
    let row = |replica: &ReplicaStatus| {
        let tone = match replica.state {
            ReplicaState::Serving => Tone::Good,
            ReplicaState::Lagging => Tone::Warning,
            _ => Tone::Plain,
        };
        let lag = replica.lag.map_or("unknown".into(), |lag| format!("{:.1} ms", lag.as_secs_f64() * 1e3));
        let own = text(render::bytes(replica.own_bytes));
        [text(replica.number), badge(tone, replica.state.name()), text(lag), text(replica.connections), own]
    };
    let all = match status.replicas.is_empty() {
        true => remark("No replicas are running."),
        false => table(["Replica", "State", "Lag", "Connections", "Space used"], status.replicas.iter().map(row)),
    };
    let problem = status.replica_problem.iter().map(|problem| remark(&format!("Last failure: {problem}")));
    section(
        "Replicas",
        [all, remark(&format!("The `readers` setting is {}.", status.readers))].into_iter().chain(problem),
    )
}
