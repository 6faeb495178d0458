//! The parameters of a database's URI.
//!
//! SQLite and its drivers have parameters of their own, so an unknown one is ignored. But one that seems to choose a volume,
//! a fork or a past state is refused, because the connection would otherwise change the live database.

use crate::sqlite::error::SqliteError;
use std::ffi::CStr;

/// A name that contains one of these, or is one typing error away from it, seems to choose a state.
const STATE_NAMES: [&str; 13] = [
    "fork",
    "branch",
    "snapshot",
    "clone",
    "volume",
    "settled",
    "timeline",
    "backtrack",
    "rewind",
    "restore",
    "asof",
    "scratch",
    "sandbox",
];

/// These choose a state only on their own or with [`FILLERS`]: `time` and `point_in_time` do, but `_time_format` does not.
const STATE_WORDS: [&str; 37] = [
    "ago",
    "archive",
    "at",
    "backup",
    "before",
    "bookmark",
    "checkpoint",
    "commit",
    "copy",
    "date",
    "datetime",
    "epoch",
    "generation",
    "history",
    "lsn",
    "moment",
    "past",
    "pitr",
    "point",
    "ref",
    "replica",
    "rescue",
    "rev",
    "revision",
    "snap",
    "standby",
    "state",
    "tag",
    "time",
    "timestamp",
    "travel",
    "ts",
    "txid",
    "until",
    "version",
    "visible",
    "vol",
];

/// Words that add no meaning to a name.
const FILLERS: [&str; 17] = [
    "amp", "as", "database", "db", "from", "id", "in", "name", "of", "on", "open", "quorate", "read", "recovery",
    "target", "to", "use",
];

/// The parameters that the VFS obeys.
#[derive(Default, PartialEq, Eq, Debug)]
pub(super) struct UriParameters<'a> {
    pub volume: Option<&'a CStr>,
    pub fork: Option<&'a CStr>,
    pub settled: Option<bool>,
    pub pack: Option<&'a CStr>,
    pub stagger: Option<&'a CStr>,
    pub linger: Option<&'a CStr>,
    /// The URI names the VFS or a volume, so its database is meant to be a stored one.
    pub is_stored: bool,
}

impl<'a> UriParameters<'a> {
    /// Takes the names and values in the order of the URI.
    pub fn parse(pairs: &[(&CStr, &'a CStr)]) -> Result<UriParameters<'a>, SqliteError> {
        let first = |wanted: &CStr| pairs.iter().find(|(name, _)| *name == wanted).map(|(_, value)| *value);
        for (name, value) in pairs {
            let text = name.to_string_lossy();
            let why = match &*text {
                "volume" | "fork" | "settled" if first(name) != Some(value) => "has two different values: keep one",
                "volume" | "fork" if value.is_empty() => "is empty: give it a value, or remove it",
                "volume" | "fork" | "settled" => continue,
                _ if chooses_state(&text) => {
                    "is not supported, and would leave the live database open: use volume=DIRECTORY, fork=NAME or \
                     settled=1, and for a past state open a fork of it"
                }
                _ if hides_state(&value.to_string_lossy()) => {
                    "has another parameter in its value: separate them with `&`"
                }
                _ => continue,
            };
            return Err(SqliteError::Parameter { name: text.into(), why });
        }
        Ok(UriParameters {
            volume: first(c"volume"),
            fork: first(c"fork"),
            settled: switch("settled", first(c"settled"))?,
            pack: first(c"pack"),
            stagger: first(c"stagger"),
            linger: first(c"linger"),
            is_stored: first(c"vfs").or(first(c"volume")).is_some(),
        })
    }
}

/// The value of a parameter, in one of SQLite's words for true and false.
pub(super) fn switch(name: &'static str, value: Option<&CStr>) -> Result<Option<bool>, SqliteError> {
    let Some(value) = value else { return Ok(None) };
    match &*value.to_bytes().to_ascii_lowercase() {
        b"1" | b"yes" | b"true" | b"on" => Ok(Some(true)),
        b"0" | b"no" | b"false" | b"off" => Ok(Some(false)),
        _ => Err(SqliteError::Switch(name, value.to_string_lossy().into())),
    }
}

/// Whether a reader would take this name for the choice of a state.
fn chooses_state(name: &str) -> bool {
    let all = words(name);
    let joined = all.concat();
    let meaningful: Vec<&str> = all.iter().map(String::as_str).filter(|word| !FILLERS.contains(word)).collect();
    let core = meaningful.concat();
    let is_state_name = STATE_NAMES.iter().any(|known| joined.contains(known) || is_typo_of(&core, known));
    // `quorate backtrack` takes its state as `--to`.
    is_state_name || joined == "to" || !core.is_empty() && is_made_of_state_words(&joined)
}

/// Splits a name into lowercase words, at characters that are not letters and at camel-case boundaries.
fn words(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut previous = ' ';
    for letter in name.chars() {
        if previous.is_ascii_lowercase() && letter.is_ascii_uppercase() {
            spaced.push(' ');
        }
        spaced.push(if letter.is_ascii_alphabetic() { letter.to_ascii_lowercase() } else { ' ' });
        previous = letter;
    }
    spaced.split_whitespace().map(String::from).collect()
}

/// Whether the letters are a sequence of [`STATE_WORDS`] and [`FILLERS`].
fn is_made_of_state_words(letters: &str) -> bool {
    // An element is true if the letters before its index are such a sequence.
    let mut is_boundary = vec![false; letters.len() + 1];
    is_boundary[0] = true;
    for at in 0..letters.len() {
        for word in STATE_WORDS.iter().chain(&FILLERS) {
            if is_boundary[at] && letters[at..].starts_with(word) {
                is_boundary[at + word.len()] = true;
            }
        }
    }
    is_boundary[letters.len()]
}

/// Whether the words differ by at most one added, missing or wrong letter, or by two swapped neighbors.
fn is_typo_of(typed: &str, meant: &str) -> bool {
    let common = typed.bytes().zip(meant.bytes()).take_while(|(a, b)| a == b).count();
    match (&typed.as_bytes()[common..], &meant.as_bytes()[common..]) {
        ([a, b, typed @ ..], [c, d, meant @ ..]) if (a, b) == (d, c) && typed == meant => true,
        (typed, meant) => {
            typed.get(1..) == meant.get(1..) || typed.get(1..) == Some(meant) || meant.get(1..) == Some(typed)
        }
    }
}

/// Whether a value ends in a parameter that chooses a state, behind a wrong separator: `5000?fork=trial`.
fn hides_state(value: &str) -> bool {
    let later_parts = value.split(['?', ';', ',', '&', ' ']).skip(1);
    later_parts.filter_map(|part| part.split_once('=')).any(|(name, _)| chooses_state(name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ffi::CString;

    /// The name of the parameter for which a query is refused.
    fn refused(query: &str) -> Option<String> {
        let owned = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let owned: Vec<[CString; 2]> =
            owned.map(|(name, value)| [name, value].map(|text| CString::new(text).unwrap())).collect();
        let pairs: Vec<(&CStr, &CStr)> = owned.iter().map(|[name, value]| (&**name, &**value)).collect();
        match UriParameters::parse(&pairs) {
            Ok(_) => None,
            Err(SqliteError::Parameter { name, .. }) => Some(name),
            Err(other) => panic!("{other}"),
        }
    }

    #[test]
    fn a_name_that_seems_to_choose_a_state_is_refused() {
        let names = "branch Branch brnach branches snapshot snapshto snap snapshot_id at AT as_of asOf as-of time timestamp \
            point_in_time pointintime recovery_target_time restore_to lsn atLsn version rev tag clone Fork FORK forks frok \
            fokr fok forl _fork fork_name forkName frok_name quorate.fork amp;fork ?fork fork[] fork2 Volume volumes volme \
            vol Settled setled visible";
        for name in names.split(' ').chain([" fork", "fork "]) {
            assert_eq!(refused(&format!("volume=db&{name}=trial")).as_deref(), Some(name));
            assert_eq!(refused(&format!("fork=other&{name}")).as_deref(), Some(name));
        }
    }

    #[test]
    fn the_names_of_sqlite_and_its_drivers_are_ignored() {
        let names = "vfs mode cache immutable nolock psow modeof 8_3_names key hexkey textkey cipher legacy kdf_iter uri \
            timeout check_same_thread detect_types isolation_level cached_statements _auth _auth_user _auto_vacuum \
            _busy_timeout _fk _foreign_keys _journal _journal_mode _loc _locking_mode _mutex _query_only _rt _sync _timeout \
            _txlock _vacuum _writable_schema _cache_size _pragma _time_format _timefmt _time_integer_format _inttotime \
            _texttotime _timezone parseTime date_class date_precision date_string_format open_mode transaction_mode \
            user_version schema_version application_id temp_store temp_store_directory wal_autocheckpoint \
            checkpoint_fullfsync autocommit read_uncommitted readonly connection_limit socket_timeout name db id é Pack";
        for name in names.split(' ') {
            assert_eq!(refused(&format!("volume=db&{name}=1")), None);
        }
    }

    #[test]
    fn an_own_parameter_needs_one_value_and_its_own_separator() {
        let table = [
            ("fork=a&fork=b", Some("fork")),
            ("fork=a&fork=", Some("fork")),
            ("volume=a&fork=b&volume=b", Some("volume")),
            ("settled=0&settled=1", Some("settled")),
            ("to=monday", Some("to")),
            ("sandbox=1", Some("sandbox")),
            ("fork=", Some("fork")),
            ("fork", Some("fork")),
            ("volume=", Some("volume")),
            ("_timeout=5?fork=a", Some("_timeout")),
            ("pack=1;branch=a", Some("pack")),
            ("fork=a&fork=a", None),
            ("pack=1&pack=0", None),
            ("volume=/a;fork=b,/c,/d", None),
            ("_pragma=busy_timeout=5;foreign_keys=on", None),
        ];
        for (query, name) in table {
            assert_eq!(refused(query).as_deref(), name, "{query}");
        }
    }
}
