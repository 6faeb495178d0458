//! Has every standby site rehearse a change of the programs or options before the primary makes it.
//!
//! The primary puts the change into the cluster's record, so it reaches the standbys with the log. Each one rehearses its own
//! takeover after that change, with the programs and options that it would then choose. It answers in the bucket's table of sites.
//! The change is refused if a site that could take over now fails, or does not answer.

use super::config::{ClusterConfig, ServerChoice, StartPlan};
use super::error::ClusterError;
use super::login::password::random_secret;
use super::rehearsal::PlannedStep;
use super::server::kinds::Engine;
use super::server::programs::Programs;
use super::server::recorded::{self, ServerRecord};
use crate::server_files;
use quorate::{ReadTxn, Store};
use serde_json::{Value, json};

/// A standby's answer to a proposal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SiteVerdict {
    Running,
    Passed,
    Failed(String),
}

impl SiteVerdict {
    /// The text in the table of sites, for the proposal `id`.
    pub fn encode(&self, id: &str) -> String {
        match self {
            SiteVerdict::Running => format!("{id} running"),
            SiteVerdict::Passed => format!("{id} passed"),
            SiteVerdict::Failed(why) => format!("{id} failed {why}"),
        }
    }

    /// None if the text answers another proposal.
    pub fn decode(text: &str, id: &str) -> Option<SiteVerdict> {
        match text.strip_prefix(id)? {
            " running" => Some(SiteVerdict::Running),
            " passed" => Some(SiteVerdict::Passed),
            other => Some(SiteVerdict::Failed(other.strip_prefix(" failed ")?.into())),
        }
    }
}

/// A step, and the record that it would leave.
pub struct Proposal(Value);

impl Proposal {
    /// None if the step leaves the programs and options as they are. `target` is the state that the server would start on.
    pub fn of_step(
        config: &ClusterConfig,
        step: &PlannedStep<'_>,
        volume: &str,
        [now, target]: [&ReadTxn; 2],
    ) -> Result<Option<Proposal>, ClusterError> {
        let kind = config.kind;
        let mut choice = recorded::choice(kind, target, volume, &config.owner.plan_start())?;
        let mut version = Programs::needed_version(kind, target)?;
        let mut programs = Programs::for_version(kind, choice.bindir.as_deref(), version.as_deref());
        let name = match step {
            PlannedStep::Restart(options) => {
                options.iter().for_each(|options| choice.options.clone_from(options));
                "restart"
            }
            PlannedStep::Upgrade(newer) => {
                choice.bindir = newer.named_directory();
                version = Some(newer.major_version().to_string());
                programs = Ok(newer.clone());
                "upgrade"
            }
            PlannedStep::Rewind => "rewind",
            // No other site serves a fork or an unfinished import.
            _ => return Ok(None),
        };
        let record = recorded::describe(kind, &programs?, &choice);
        let present = server_files::record(now)?;
        let differs = |field: &str| present.get(field) != record.get(field);
        if !["series", "bindir", "options"].into_iter().any(differs) {
            return Ok(None);
        }
        // A standby need not have the past state, so it tries that state's options on the present one if the programs can run both.
        let is_same_version = if kind.engine == Engine::Postgres {
            version == Programs::needed_version(kind, now)?
        } else {
            !differs("series")
        };
        let name = if name == "rewind" && is_same_version { "restart" } else { name };
        Proposal::new(config, name, version.as_deref(), &record).map(Some)
    }

    /// None unless the server has last run at this site, and `choice` is a change since then. A site that takes over must not wait.
    pub fn of_start(
        config: &ClusterConfig,
        choice: &ServerChoice,
        plan: &StartPlan,
        store: &Store,
    ) -> Result<Option<Proposal>, ClusterError> {
        let kind = config.kind;
        let state = store.read()?;
        let volume = store.volume().own_health().volume.to_string();
        let Some(last) = ServerRecord::read(&state, kind)?.filter(|last| last.volume == volume) else {
            return Ok(None);
        };
        let version = Programs::needed_version(kind, &state)?;
        let programs = Programs::for_version(kind, choice.bindir.as_deref(), version.as_deref())?;
        let is_asked_for = plan.proven.as_ref().is_some_and(|proven| proven != choice && *proven != plan.wanted);
        if !is_asked_for && (kind.engine == Engine::Postgres || programs.series() == last.series) {
            return Ok(None);
        }
        Proposal::new(config, "restart", version.as_deref(), &recorded::describe(kind, &programs, choice)).map(Some)
    }

    fn new(
        config: &ClusterConfig,
        step: &str,
        version: Option<&str>,
        record: &Value,
    ) -> Result<Proposal, ClusterError> {
        let shares_options = config.owner.shares_options();
        Ok(Proposal(json!({
            "id": random_secret()?, "step": step, "version": version, "record": record, "shares_options": shares_options,
        })))
    }

    /// Fails unless each site that could take over passes it. `store` puts it into the cluster's record, and withdraws it with `Null`.
    pub fn put_to_sites(
        &self,
        config: &ClusterConfig,
        store: &dyn Fn(Value) -> Result<(), ClusterError>,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<(), ClusterError> {
        let store = |value| store(value).map_err(|e| format!("the change cannot be stored for the other sites: {e}"));
        let is_stored = std::cell::Cell::new(false);
        let propose = || store(self.0.clone()).inspect(|()| is_stored.set(true));
        let verdict = config.owner.ask_sites(self.id(), &propose, is_stopped);
        verdict.and(if is_stored.get() { store(Value::Null) } else { Ok(()) }).map_err(ClusterError::new)
    }

    pub fn in_state(state: &ReadTxn) -> Result<Option<Proposal>, ClusterError> {
        Ok(server_files::record(state)?.remove("proposal").filter(Value::is_object).map(Proposal))
    }

    pub fn id(&self) -> &str {
        self.0["id"].as_str().unwrap_or_default()
    }

    /// The step that this standby has to rehearse. Fails if it lacks the programs. A rewind to another version
    /// needs no more than those.
    pub fn step_at_standby(&self, config: &ClusterConfig) -> Result<Option<PlannedStep<'static>>, ClusterError> {
        let kind = config.kind;
        let record = ServerRecord::of(&self.0["record"], kind);
        let record = record.ok_or_else(|| ClusterError::new("the change is for another kind of server"))?;
        let (series, options) = (record.series, record.choice.options.clone());
        let version = self.0["version"].as_str();
        let own = recorded::choice_by(kind, Some(record), version, "", &config.owner.plan_start());
        let programs = Programs::for_version(kind, own.bindir.as_deref(), version)?;
        // The primary's programs convert the files, which older ones then refuse.
        if let Some((major, minor)) = series.filter(|_| kind.engine != Engine::Postgres && programs.series() < series) {
            return Err(ClusterError::new(format!("it has no {} {major}.{minor}, so install that there", kind.name)));
        }
        let takes_options = self.0["shares_options"] == true && config.owner.shares_options();
        let choice = if takes_options { ServerChoice { options, ..own } } else { own };
        let upgrade = (self.0["step"] == "upgrade").then_some(programs);
        Ok((self.0["step"] != "rewind").then_some(PlannedStep::PromotionAfter { choice, upgrade }))
    }
}
