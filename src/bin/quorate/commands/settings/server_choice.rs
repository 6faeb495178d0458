//! The programs and options of the database server among the settings.

use super::words::{join, split};
use super::{Setting, Settings};
use crate::cli_error::CliError;
use crate::cluster::config::ServerChoice;
use crate::cluster::server::kinds::ServerKind;
use crate::cluster::server::recorded::ServerRecord;
use crate::context::{Context, note};
use crate::input::engine::Engine;
use crate::input::volume_path::VolumePath;
use quorate::{Placement, ReadTxn};

/// The choice with which the server last became ready: the directory or an empty word, and then the options. Users cannot set it.
const PROVEN: &str = "server-started-with";

/// The OS user of the server on the volume that this state comes from, unless that is the usual one. Only root can switch users.
pub fn inherited_user(ctx: &Context, path: &VolumePath, kind: &ServerKind) -> Result<Option<String>, CliError> {
    if !rustix::process::geteuid().is_root() {
        return Ok(None);
    }
    let reader = ctx.open_reader(path)?;
    let user = match ServerRecord::read(&ReadTxn::of(reader.view())?, kind)? {
        // The user has removed the setting.
        Some(record) if record.is_stored && record.volume == reader.own_health().volume.to_string() => None,
        Some(record) => record.user,
        // An earlier release has recorded nothing.
        None if reader.is_fork() => {
            let parent = VolumePath(Placement::new(path.0.paths().iter().filter_map(|az| az.ancestors().nth(2))));
            super::read(ctx, &parent)?.get(Setting::User).map(String::from)
        }
        None => None,
    };
    Ok(user.inspect(|user| note(format!("the server runs as the OS user {user}, as it did on these files before"))))
}

impl Settings {
    pub fn engine(&self) -> Option<Engine> {
        clap::ValueEnum::from_str(self.get(Setting::Engine)?, false).ok()
    }

    pub fn server_choice(&self) -> ServerChoice {
        // The text was checked when it was set.
        let options = self.get(Setting::ServerOptions).and_then(|text| split(text).ok()).unwrap_or_default();
        ServerChoice { bindir: self.get(Setting::Bindir).map(Into::into), options }
    }

    pub fn set_server_choice(&mut self, choice: &ServerChoice) -> Result<(), CliError> {
        let bindir = choice.bindir.clone().unwrap_or_default().to_string_lossy().into_owned();
        for (setting, text) in
            [(Setting::Bindir, bindir), (Setting::ServerOptions, join(&choice.options).map_err(CliError::usage)?)]
        {
            self.enter(setting, &text)?;
        }
        Ok(())
    }

    pub fn proven_choice(&self) -> Option<ServerChoice> {
        let words = split(self.0.get(PROVEN).filter(|text| !quorate::side_files::is_sealed(text))?).ok()?;
        let (bindir, options) = words.split_first()?;
        Some(ServerChoice { bindir: (!bindir.is_empty()).then(|| bindir.into()), options: options.into() })
    }

    pub fn set_proven_choice(&mut self, choice: &ServerChoice) -> Result<(), CliError> {
        let words = [&[choice.bindir.clone().unwrap_or_default().into()], &choice.options[..]].concat();
        self.0.insert(PROVEN.into(), join(&words).map_err(CliError::usage)?);
        Ok(())
    }

    /// The options of one engine do not suit another.
    pub fn forget_server_options(&mut self) {
        self.unset(Setting::ServerOptions);
        self.0.remove(PROVEN);
    }
}
