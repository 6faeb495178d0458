//! Lists what works on a server, and finds what a step would break. It does no I/O.

use std::collections::BTreeMap;

/// The most accounts that really log in. The others are only checked against the server's rules.
pub const LOGINS_MAX: usize = 200;
/// The longest list of faults, in bytes. It must fit into an answer of `serve`.
const VERDICT_MAX: usize = 20_000;

#[derive(Clone, Default)]
pub struct SurveyedAccount {
    /// A digest of its password's hash.
    pub secret: String,
    /// It is the account that `serve` gives a password.
    pub is_superuser: bool,
    /// It has a session.
    pub is_in_use: bool,
    /// Why it cannot log in. It follows the account's name in a sentence.
    pub refusal: Option<String>,
}

#[derive(Default)]
pub struct ServerSurvey {
    pub accounts: BTreeMap<String, SurveyedAccount>,
    /// The subject and the rest of a sentence, for each library, database or login that has failed.
    pub failures: BTreeMap<String, String>,
}

impl ServerSurvey {
    pub fn is_flawless(&self) -> bool {
        self.failures.is_empty() && self.accounts.values().all(|account| account.refusal.is_none())
    }

    pub fn keep_accounts_in_use(&mut self) {
        self.accounts.retain(|_, account| account.is_in_use && !account.is_superuser);
    }

    /// Keeps the accounts that `other` has with the same password.
    pub fn keep_accounts_of(&mut self, other: &ServerSurvey) {
        self.accounts.retain(|name, own| other.accounts.get(name).is_some_and(|account| account.secret == own.secret));
    }

    /// A sentence for each thing that does not work here, unless it did not work before either.
    pub fn faults_since(&self, before: &ServerSurvey) -> Vec<String> {
        let mut faults = Vec::new();
        for (name, old) in before.accounts.iter().filter(|(_, account)| account.refusal.is_none()) {
            let why = match self.accounts.get(name) {
                None => "does not exist in that state",
                Some(SurveyedAccount { refusal: Some(why), .. }) => why,
                Some(new) if new.secret != old.secret => "has an earlier password in that state",
                Some(_) => continue,
            };
            faults.push(format!("the account {name} {why}"));
        }
        let new = self.failures.iter().filter(|(subject, _)| !before.failures.contains_key(*subject));
        faults.extend(new.map(|(subject, why)| format!("{subject} {why}")));
        faults
    }
}

/// Fails with a list of the faults, if there are any.
pub fn verdict(faults: &[String]) -> Result<(), String> {
    let mut list = String::new();
    for (index, fault) in faults.iter().enumerate() {
        if list.len() > VERDICT_MAX {
            return Err(format!("{list}, and {} more", faults.len() - index));
        }
        if index > 0 {
            list += ". Also, ";
        }
        list.extend(Vec::from_iter(fault.split_whitespace()).join(" ").chars().take(2000));
    }
    if faults.is_empty() { Ok(()) } else { Err(list) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn survey(account: Option<(&str, Option<&str>)>) -> ServerSurvey {
        let entry = |(secret, refusal): (&str, Option<&str>)| {
            (
                "a".into(),
                SurveyedAccount { secret: secret.into(), refusal: refusal.map(Into::into), ..Default::default() },
            )
        };
        ServerSurvey { accounts: account.map(entry).into_iter().collect(), ..ServerSurvey::default() }
    }

    #[test]
    fn only_what_worked_before_can_be_a_fault() {
        let open = Some(("1", None));
        let locked = Some(("1", Some("is locked")));
        for (before, after, fault) in [
            (open, open, ""),
            (locked, None, ""),
            (None, locked, ""),
            (open, locked, "the account a is locked"),
            (open, None, "the account a does not exist in that state"),
            (open, Some(("2", None)), "the account a has an earlier password in that state"),
        ] {
            assert_eq!(survey(after).faults_since(&survey(before)).concat(), fault);
        }
        let broken =
            ServerSurvey { failures: [("a library".into(), "is missing".into())].into(), ..ServerSurvey::default() };
        assert_eq!(broken.faults_since(&ServerSurvey::default()), ["a library is missing"]);
        assert!(broken.faults_since(&broken).is_empty());
    }

    #[test]
    fn a_long_list_is_cut() {
        let list = verdict(&vec!["x".repeat(1000); 100]).unwrap_err();
        assert!(list.len() < 2 * VERDICT_MAX && list.ends_with("and 80 more"));
    }
}
