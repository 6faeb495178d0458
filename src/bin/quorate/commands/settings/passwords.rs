//! Keeps passwords out of the settings of an encrypted volume, which can be read without the key.

use super::Settings;
use crate::cli_error::CliError;

/// The ends of the names of options and variables that hold a secret.
const SECRET_NAMES: [&str; 9] =
    ["password", "passwd", "pwd", "passphrase", "secret", "secret_key", "access_key", "filekey", "token"];
/// Values that switch a feature, as in `mysql-native-password=ON`.
const SWITCHES: [&str; 8] = ["", "on", "off", "0", "1", "true", "false", "force_plus_permanent"];

/// Refuses a password in a setting that differs from `before`. The error does not repeat the password.
pub fn check_no_password(settings: &Settings, before: &Settings) -> Result<(), CliError> {
    let mut changed = settings.0.iter().filter(|(name, value)| before.0.get(*name) != Some(*value));
    let Some((name, _)) = changed.find(|(_, value)| has_password(value)) else { return Ok(()) };
    Err(CliError::new(format!(
        "the setting {name} contains a password, which a stolen disk would give away because settings are not \
         encrypted: put that option into the server's configuration file, which is in the volume"
    )))
}

fn has_password(text: &str) -> bool {
    let text = text.to_ascii_lowercase().replace(['\'', '"', '\\'], "").replace('-', "_");
    let is_assigned = |(at, _)| {
        let value = text[at + 1..].split_whitespace().next().unwrap_or_default();
        let is_elsewhere = value.starts_with(['/', '$']) || value.starts_with("file:");
        SECRET_NAMES.iter().any(|name| text[..at].trim_end().ends_with(name))
            && !SWITCHES.contains(&value)
            && !is_elsewhere
    };
    let has_login = |url: &str| {
        let place = url.split(['/', ' ']).next().unwrap_or_default();
        place.rsplit_once('@').is_some_and(|(login, _)| login.contains(':'))
    };
    text.match_indices('=').any(is_assigned) || text.split("://").skip(1).any(has_login)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_told_from_options_about_them() {
        for (text, is_secret) in [
            ("-c 'primary_conninfo=host=a password=hunter2'", true),
            ("-c \"primary_conninfo=password = 'hunter2'\"", true),
            ("-c primary_conninfo=postgresql://copy:hunter2@a/db", true),
            ("--report-password=hunter2", true),
            ("--file-key-management-filekey=hunter2", true),
            ("-c 'archive_command=AWS_SECRET_ACCESS_KEY=abc wal-g wal-push %p'", true),
            ("--file-key-management-filekey=FILE:/etc/key", false),
            ("--mysql-native-password=ON", false),
            ("-c password_encryption=md5", false),
            ("--default-authentication-plugin=mysql_native_password --port=1", false),
            ("-c 'primary_conninfo=passfile=/etc/pgpass'", false),
            ("ssh://ada@host:22/a:b@c", false),
        ] {
            assert_eq!(has_password(text), is_secret, "{text}");
        }
    }
}
