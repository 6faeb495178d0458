//! Tells from a `pg_hba.conf` whether a role can log in at all: directly, or through the endpoints. It does no I/O.
//!
//! A rule that names a pattern or a file is taken to match, unless it rejects. So a doubt never counts as a lock-out.

use super::hba::{self, HbaLine, SCRAM};
use super::host_rules::AddressRange;
use std::net::{Ipv4Addr, Ipv6Addr};

#[derive(Clone, Default)]
pub struct PostgresRole {
    pub name: String,
    /// The role itself, and all of which it is a member.
    pub groups: Vec<String>,
    /// The databases to which it may connect.
    pub databases: Vec<String>,
    pub replicates: bool,
    pub has_password: bool,
    pub has_md5_password: bool,
}

impl PostgresRole {
    /// A member of this group logs in with tokens.
    fn has_tokens(&self) -> bool {
        self.groups.iter().any(|group| group == "quorate_token")
    }
}

struct HbaRule {
    line: HbaLine,
    kind: String,
    method: String,
    /// None for all addresses, and for the Unix socket.
    range: Option<AddressRange>,
}

/// Whether a field has `name`. `keyword` judges the other entries. None if that depends on a pattern or a file.
fn field_matches(field: &str, name: Option<&str>, keyword: impl Fn(&str) -> Option<bool>) -> Option<bool> {
    let mut found = Some(false);
    for entry in String::from_utf8_lossy(&hba::to_bytes(field)).split(',').map(str::trim) {
        let unquoted = entry.trim_matches('"');
        if keyword(entry).unwrap_or(Some(unquoted) == name) {
            return Some(true);
        } else if unquoted.starts_with(['/', '@']) {
            found = None;
        }
    }
    found
}

impl HbaRule {
    /// No database stands for physical replication.
    fn matches(&self, role: &PostgresRole, database: Option<&str>) -> Option<bool> {
        let fields = self.line.fields();
        let is_member = |group: &str| role.groups.iter().any(|own| own == group.trim_matches('"'));
        let of_database = field_matches(fields[1], database, |entry| match entry {
            "all" => Some(database.is_some()),
            "replication" => Some(database.is_none()),
            "sameuser" => Some(database == Some(&role.name)),
            "samerole" | "samegroup" => Some(database.is_some_and(is_member)),
            _ => None,
        });
        let of_role = field_matches(fields[2], Some(&role.name), |entry| match entry {
            "all" => Some(true),
            _ => entry.strip_prefix('+').map(is_member),
        });
        if of_database == Some(false) || of_role == Some(false) { Some(false) } else { of_database.and(of_role) }
    }

    fn reaches(&self, range: Option<AddressRange>) -> bool {
        self.range.is_none_or(|own| range.is_some_and(|range| own.contains(range)))
    }

    /// Whether this rule takes all connections that a later one would.
    fn hides(&self, later: &HbaRule) -> bool {
        (self.kind == later.kind || self.kind == "host" && later.kind != "local") && self.reaches(later.range)
    }

    fn asks_for_password_at_endpoints(&self) -> bool {
        ["trust", "ident", SCRAM, "md5", "password"].contains(&&*self.method)
    }

    fn refusal_at_endpoints(&self, role: &PostgresRole) -> Option<String> {
        let rule = format!("line {} of pg_hba.conf", self.line.number);
        let loopback = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()].map(AddressRange::of);
        if self.kind == "local" {
            Some(format!(
                "has only a `local` rule ({rule}), which the endpoints ignore: add a `host` rule for 127.0.0.1"
            ))
        } else if self.kind == "hostnossl" && !loopback.iter().any(|address| self.reaches(Some(*address))) {
            Some(format!("may not use TLS ({rule}), which remote clients need: change `hostnossl` to `host`"))
        } else if !self.asks_for_password_at_endpoints() || role.has_tokens() {
            None
        } else if !role.has_password {
            Some("has no password, and the endpoints accept neither `trust`, `peer` nor `ident`: give it one".into())
        } else if role.has_md5_password && !["md5", "password"].contains(&&*self.method) {
            Some(format!("has an MD5 password, but needs SCRAM for {rule}: set its password again"))
        } else {
            None
        }
    }
}

pub struct Rules(Vec<HbaRule>);

impl Rules {
    pub fn parse(file: &str) -> Rules {
        let rule = |line: HbaLine| HbaRule {
            kind: line.word(0),
            method: line.word(line.method_index()),
            range: AddressRange::parse(&line.word(3), &line.word(4)),
            line,
        };
        Rules(hba::lines(file).into_iter().map(rule).filter(|rule| !rule.method.is_empty()).collect())
    }

    /// Whether a rule lets some clients in without a secret.
    pub fn need_no_password(&self) -> bool {
        self.0.iter().any(|rule| ["trust", "peer", "ident"].contains(&&*rule.method))
    }

    /// The rules that decide some connection of this role, and do not reject it.
    fn for_role<'a>(&'a self, role: &'a PostgresRole) -> impl Iterator<Item = &'a HbaRule> {
        let databases = role.databases.iter().map(|name| Some(name.as_str())).chain(role.replicates.then_some(None));
        databases.flat_map(move |database| {
            let mut earlier: Vec<&HbaRule> = Vec::new();
            self.0.iter().filter(move |rule| {
                let matches = rule.matches(role, database);
                let decides = matches != Some(false) && !earlier.iter().any(|earlier| earlier.hides(rule));
                earlier.extend((matches == Some(true)).then_some(rule));
                decides && rule.method != "reject"
            })
        })
    }

    /// Whether the role can log in to a server that has these rules as they are.
    pub fn admits_directly(&self, role: &PostgresRole, is_os_user: impl FnOnce() -> bool) -> bool {
        let is_os_user = std::cell::LazyCell::new(is_os_user);
        self.for_role(role).any(|rule| match &*rule.method {
            "peer" | "ident" => *is_os_user || rule.line.fields().iter().any(|field| field.starts_with("map=")),
            SCRAM => role.has_password && !role.has_md5_password,
            "md5" | "password" => role.has_password,
            _ => true,
        })
    }

    /// A sentence for each `trust` rule that lets one of these roles in. Its clients may not know their passwords.
    pub fn trust_faults(&self, roles: &[&PostgresRole]) -> Vec<String> {
        let fault = |rule: &HbaRule| {
            let number = rule.line.number;
            let is_trusted = |role: &&&PostgresRole| self.for_role(role).any(|own| own.line.number == number);
            let trusted = Vec::from_iter(roles.iter().filter(is_trusted));
            let method = if trusted.iter().any(|role| role.has_md5_password) { "md5" } else { SCRAM };
            let names = Vec::from_iter(trusted.iter().map(|role| role.name.as_str())).join(", ");
            let text = rule.line.fields().join(" ");
            (!trusted.is_empty()).then(|| {
                format!(
                    "line {number} of pg_hba.conf ({text}) lets clients in without a password, and the endpoints would \
                     lock them out: change `trust` to `{method}` on the old server, reload it if it runs, and make sure \
                     that the clients of {names} send their passwords"
                )
            })
        };
        self.0.iter().filter(|rule| rule.line.is_trust()).filter_map(fault).collect()
    }

    /// A sentence for each file from which a rule for the endpoints takes names. No server starts once that file is gone.
    pub fn file_faults(&self) -> Vec<String> {
        let mut faults = Vec::new();
        for HbaRule { line, .. } in self.0.iter().filter(|rule| rule.kind != "local") {
            let names = line.fields().into_iter().skip(1).take(2).flat_map(|list| list.split(',')).map(str::trim);
            faults.extend(names.filter_map(|name| name.strip_prefix('@')).map(|file| {
                format!("line {} of pg_hba.conf reads {file}, which is not imported: list its names there", line.number)
            }));
        }
        faults
    }

    /// Why the role cannot log in through the endpoints from anywhere. It follows the role's name in a sentence.
    pub fn refusal_at_endpoints(&self, role: &PostgresRole) -> Option<String> {
        let mut found = None;
        for rule in self.for_role(role) {
            let refusal = rule.refusal_at_endpoints(role)?;
            if found.is_none() || rule.kind != "local" {
                found = Some(refusal);
            }
        }
        found.or_else(|| Some("has no rule in pg_hba.conf that lets it in".into()))
    }

    /// A database to which the role certainly can log in from 127.0.0.1, with nothing but its password.
    pub fn database_for_password<'a>(&self, role: &'a PostgresRole) -> Option<&'a str> {
        let localhost = Some(AddressRange::of(Ipv4Addr::LOCALHOST.into()));
        let applies =
            |rule: &&HbaRule| ["host", "hostssl", "hostnogssenc"].contains(&&*rule.kind) && rule.reaches(localhost);
        role.databases.iter().map(String::as_str).filter(|_| !role.has_tokens()).find(|database| {
            let first = self.0.iter().filter(applies).find(|rule| rule.matches(role, Some(database)) != Some(false));
            first.is_some_and(|rule| {
                rule.matches(role, Some(database)) == Some(true)
                    && rule.asks_for_password_at_endpoints()
                    && rule.refusal_at_endpoints(role).is_none()
                    && rule.line.fields().len() == rule.line.method_index() + 1
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_rule_for_a_connection_decides() {
        let groups = vec!["app".into(), "staff".into()];
        let none =
            &PostgresRole { name: "app".into(), groups, databases: vec!["shop".into()], ..PostgresRole::default() };
        let scram = &PostgresRole { has_password: true, ..none.clone() };
        let md5 = &PostgresRole { has_md5_password: true, ..scram.clone() };
        let replica = &PostgresRole { replicates: true, ..scram.clone() };
        // The file, the role, whether it gets in directly, why not through the endpoints, and whether it can be tried.
        for (file, role, directly, refusal, is_tried) in [
            ("host all all all md5", scram, true, "", true),
            ("host all all all md5", none, false, "has no password", false),
            ("local all all peer\nhost all all all md5", none, true, "has no password", false),
            ("local all all md5", scram, true, "has only a `local` rule (line 1", false),
            ("host all all all trust", md5, true, "has an MD5", false),
            ("host shop +staff 10.0.0.0/8 md5", md5, true, "", false),
            ("hostnossl all app 10.0.0.0/8 md5", scram, true, "may not use TLS", false),
            ("host all app all reject\nhostssl all all 10.0.0.0/8 md5", scram, false, "has no rule", false),
            ("host all all 10.0.0.0/8 reject\nhost all x, \"app\" all md5", scram, true, "", true),
            ("host all /^a all reject\nhost all all all md5", scram, true, "", false),
            ("hostssl all all all cert", none, true, "", false),
            ("host sameuser all all md5\nhost replication all all md5", scram, false, "has no rule", false),
            ("host replication all all md5", replica, true, "", false),
        ] {
            let rules = Rules::parse(file);
            let found = rules.refusal_at_endpoints(role).unwrap_or_default();
            assert!(found.starts_with(refusal) && found.is_empty() == refusal.is_empty(), "{file}: {found}");
            assert_eq!(rules.admits_directly(role, || true), directly, "{file}");
            assert_eq!(rules.database_for_password(role).is_some(), is_tried, "{file}");
        }
    }
}
