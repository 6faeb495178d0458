//! The programs and options of the database server among the settings.

use super::words::{join, split};
use super::{Setting, Settings};
use crate::cli_error::CliError;
use crate::cluster::config::ServerChoice;
use crate::input::engine::Engine;

/// The choice with which the server last became ready: the directory or an empty word, and then the options. Users cannot set it.
const PROVEN: &str = "server-started-with";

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
        let words = split(self.0.get(PROVEN)?).ok()?;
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
