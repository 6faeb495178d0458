//! The command `token`. A build without the feature `serve` makes no tokens.

use crate::cli_error::CliError;
use crate::context::Context;
use crate::help::examples;
use crate::input::common_flags::VOLUME;
use crate::input::parse;
use crate::input::volume_path::VolumePath;
use std::time::Duration;

const VALID_MAX: Duration = Duration::from_secs(15 * 60);

/// Print a database password that is valid for 15 minutes
///
/// The database user must be a member of the `quorate_token` role. Only root and the OS user running `quorate serve`
/// can create tokens. Sessions stay open after their token expires.
#[derive(clap::Args)]
#[command(after_help = examples(&[
    "quorate token db --user app",
    "quorate token db --user app --valid-for 30s",
    "quorate token db --initial-password",
]))]
pub struct TokenArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// The database user, without a host part
    #[arg(long, required_unless_present = "initial_password", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    user: Option<String>,
    /// Print the superuser's password that the server's first run generated, instead of a token
    #[arg(long, conflicts_with_all = ["user", "valid_for"])]
    initial_password: bool,
    /// Lifetime of the token, from 2s to 15m
    #[arg(long, value_name = "TIME", default_value = "15m", value_parser = valid_for)]
    valid_for: Duration,
}

/// A token ends at a whole second, so one of a second could end at once.
fn valid_for(text: &str) -> Result<Duration, String> {
    let time = Some(parse::time(text)?).filter(|time| (Duration::from_secs(2)..=VALID_MAX).contains(time));
    time.ok_or_else(|| format!("{text}: a token's lifetime must be 2s to 15m"))
}

#[cfg(feature = "serve")]
pub fn run(ctx: &Context, arguments: &TokenArguments) -> Result<(), CliError> {
    let TokenArguments { volume, user, valid_for, initial_password } = arguments;
    if *initial_password {
        return print_initial_password(ctx, volume);
    }
    let Some(served) = crate::cluster::control::find_at_any_site(|| ctx.open_reader(volume))? else {
        let name = volume.to_argument();
        return Err(CliError::new(format!("no `quorate serve` is running on {}: start it first", name.display())));
    };
    let answer = served.ask(serde_json::json!({ "request": "token", "user": user, "seconds": valid_for.as_secs() }))?;
    let token = answer["token"].as_str().ok_or_else(|| CliError::new("`quorate serve` did not return a token"))?;
    ctx.print(answer.clone(), token)
}

#[cfg(feature = "mount")]
fn print_initial_password(ctx: &Context, volume: &VolumePath) -> Result<(), CliError> {
    let secrets = quorate::side_files::Secrets::new(volume.0.paths(), &ctx.open_reader(volume)?.view());
    let Some(password) = crate::cluster::login::password::Password::read_made(&secrets)? else {
        return Err(CliError::new(format!(
            "{} has no generated password: it was chosen by a user, was deleted, or is at the site that first ran the server",
            volume.to_argument().display()
        )));
    };
    ctx.print(serde_json::json!({ "password": password.text }), &password.text)
}

#[cfg(all(feature = "mount", not(feature = "serve")))]
pub fn run(ctx: &Context, arguments: &TokenArguments) -> Result<(), CliError> {
    match arguments.initial_password {
        true => print_initial_password(ctx, &arguments.volume),
        false => Err(crate::help::not_built_in("serve")),
    }
}

#[cfg(not(feature = "mount"))]
pub fn run(_: &Context, _: &TokenArguments) -> Result<(), CliError> {
    Err(crate::help::not_built_in("serve"))
}
