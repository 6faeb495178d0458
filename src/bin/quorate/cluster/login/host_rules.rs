//! Translates the user's `pg_hba.conf` into the rules that the server reads. It does no I/O.
//!
//! Behind the endpoints it sees only the address from which they connect. So each address range of the file gets a source
//! address of its own, and a client connects from that of the narrowest range that it is in. Two ranges are either
//! nested or apart. So a rule holds for exactly the sources of the ranges within its own.
//!
//! The server's Unix socket stands for 127.0.0.1 without TLS, and gets those rules. The user's `local` rules are left out.

use super::hba::{self, HbaLine, SCRAM};
use std::net::{IpAddr, Ipv4Addr};

/// The source of a client that is in no range. Those of the ranges follow it.
pub const OTHER_SOURCE: Ipv4Addr = Ipv4Addr::new(127, 64, 0, 1);
/// The account as which this process logs in.
pub const ADMIN: &str = "quorate_admin";
const TOKEN_MEMBERS: &str = "+quorate_token";
const RANGES_MAX: usize = 1000;
/// The most wrong lines that an error names.
const FAULTS_MAX: usize = 50;
const OTHER_METHODS: [&str; 8] = ["reject", "cert", "gss", "ldap", "oauth", "pam", "radius", "bsd"];

/// The addresses that share their first bits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct AddressRange {
    is_v4: bool,
    /// The address, at the high end.
    bits: u128,
    length: u32,
}

impl AddressRange {
    pub(super) fn of(address: IpAddr) -> AddressRange {
        match address {
            IpAddr::V4(address) => AddressRange { is_v4: true, bits: u128::from(address.to_bits()) << 96, length: 32 },
            IpAddr::V6(address) => AddressRange { is_v4: false, bits: address.to_bits(), length: 128 },
        }
    }

    /// Reads `ADDRESS/LENGTH`, or `ADDRESS` and its `mask`.
    pub(super) fn parse(text: &str, mask: &str) -> Option<AddressRange> {
        let (address, length) = match text.split_once('/') {
            Some((address, length)) => (address, length.parse().ok()?),
            None => {
                let mask = AddressRange::of(mask.parse().ok()?).bits;
                (text, Some(mask.leading_ones()).filter(|ones| *ones == mask.count_ones())?)
            }
        };
        let whole = AddressRange::of(address.parse().ok()?);
        (length <= whole.length).then(|| AddressRange { bits: whole.first(length), length, ..whole })
    }

    fn first(self, length: u32) -> u128 {
        self.bits & !u128::MAX.unbounded_shr(length)
    }

    pub(super) fn contains(self, other: AddressRange) -> bool {
        self.is_v4 == other.is_v4 && self.length <= other.length && other.first(self.length) == self.bits
    }
}

/// The ranges that the file has named. None is ever removed, so a source keeps its meaning while servers reload. A
/// server refuses the source of a range that it has not heard of.
#[derive(Clone, Default)]
pub struct Sources {
    /// Clients reach the server without an endpoint, so each rule keeps its address.
    pub is_direct: bool,
    ranges: Vec<AddressRange>,
    /// A rule could not be given to the Unix socket. This stays set, because a server may still have those rules.
    needs_tcp: bool,
}

/// The rules for the server, and how they differ from the user's.
pub struct HostRules {
    pub text: String,
    pub warnings: Vec<String>,
}

impl Sources {
    /// The address from which an endpoint connects for this client.
    pub fn of_client(&self, client: IpAddr) -> Ipv4Addr {
        let client = client.to_canonical();
        if client == Ipv4Addr::LOCALHOST {
            return Ipv4Addr::LOCALHOST;
        }
        let around = self.all().filter(|(range, _)| range.contains(AddressRange::of(client)));
        around.max_by_key(|(range, _)| range.length).map_or(OTHER_SOURCE, |(_, source)| source)
    }

    pub fn needs_tcp(&self) -> bool {
        self.needs_tcp
    }

    fn all(&self) -> impl Iterator<Item = (AddressRange, Ipv4Addr)> {
        self.ranges.iter().copied().zip((OTHER_SOURCE.to_bits() + 1..).map(Ipv4Addr::from_bits))
    }

    /// The sources of the clients in a range, or without one of all clients.
    fn within(&self, outer: Option<AddressRange>) -> impl Iterator<Item = Ipv4Addr> {
        let local = (AddressRange::of(Ipv4Addr::LOCALHOST.into()), Ipv4Addr::LOCALHOST);
        let inner = [local].into_iter().chain(self.all());
        let inner = inner.filter(move |(range, _)| outer.is_none_or(|outer| outer.contains(*range)));
        inner.map(|(_, source)| source).chain(outer.is_none().then_some(OTHER_SOURCE))
    }

    /// Adds the ranges of the file, and translates its rules. `token_port` is where tokens are checked, if they can be.
    /// An error begins with the number of its line.
    pub fn translate(&mut self, file: &str, token_port: Option<u16>) -> Result<HostRules, String> {
        let mut rules = Vec::new();
        let mut faults = Vec::new();
        for line in hba::lines(file) {
            let number = line.number;
            match HostRule::parse(line) {
                Ok(rule) => rules.extend(rule),
                Err(why) => faults.push(format!("line {number}: {why}")),
            }
        }
        if !faults.is_empty() {
            faults.truncate(FAULTS_MAX);
            return Err(faults.join(". Also, "));
        }
        for (rule, range) in rules.iter().filter_map(|rule| Some((rule, rule.range?))) {
            if !self.ranges.contains(&range) {
                self.ranges.push(range);
            }
            if self.ranges.len() > RANGES_MAX {
                let number = rule.line.number;
                return Err(format!(
                    "line {number}: over {RANGES_MAX} address ranges since startup; use fewer and restart"
                ));
            }
        }
        let mut text = String::new();
        for database in ["all", "replication"] {
            text += &format!("local {database} {ADMIN} peer map=quorate\nhost {database} {ADMIN} all reject\n");
        }
        for rule in &rules {
            let addresses = match self.is_direct {
                true => vec![rule.line.fields()[3..rule.line.method_index()].join(" ")],
                false => self.within(rule.range).map(|source| format!("{source}/32")).collect(),
            };
            text.extend(addresses.iter().map(|address| rule.for_source(Some(address), token_port)));
        }
        let of_socket = rules.iter().filter(|rule| rule.matches_plain_localhost());
        self.needs_tcp |= !of_socket.clone().all(HostRule::suits_socket);
        if !self.needs_tcp {
            text.extend(of_socket.map(|rule| rule.for_source(None, token_port)));
        }
        let warning = |rule: &HostRule| {
            format!(
                "line {}: logins without credentials are not allowed, so this rule asks for a password instead",
                rule.line.number
            )
        };
        Ok(HostRules { text, warnings: rules.iter().filter(|rule| rule.is_open()).map(warning).collect() })
    }
}

/// A line for connections over TCP.
struct HostRule {
    line: HbaLine,
    /// None for all addresses.
    range: Option<AddressRange>,
    method: String,
}

impl HostRule {
    /// None for a line that no client of an endpoint can match.
    fn parse(line: HbaLine) -> Result<Option<HostRule>, String> {
        match line.word(0).as_str() {
            "" | "local" => return Ok(None),
            "host" | "hostssl" | "hostnossl" | "hostgssenc" | "hostnogssenc" => (),
            word if word.starts_with("include") => {
                return Err("quorate does not support include directives; copy those rules into this file".into());
            }
            word => return Err(format!("{word:?} is not a connection type; use host or hostssl")),
        }
        let fields = line.fields();
        let method = line.word(line.method_index());
        if !["trust", "ident", SCRAM, "md5", "password"].iter().chain(&OTHER_METHODS).any(|known| *known == method) {
            return Err(format!(
                "{method:?} is not an authentication method; write TYPE DATABASE USER ADDRESS METHOD, with a method \
                 such as {SCRAM}"
            ));
        }
        let mut names = fields[1..3].iter().flat_map(|list| list.split(',')).map(str::trim);
        if let Some(name) = names.find(|name| name.starts_with('@') && !name.starts_with("@/")) {
            return Err(format!("quorate cannot find {name}; list the names here, or use the file's absolute path"));
        }
        let address = fields[3];
        let unknown = || format!("quorate cannot match {address}; use `all` or a range such as 10.0.0.0/8");
        let range = (address != "all").then(|| AddressRange::parse(&line.word(3), &line.word(4)).ok_or_else(unknown));
        Ok(Some(HostRule { range: range.transpose()?, method, line }))
    }

    /// `ident` would name the user of the endpoint, whoever the client is.
    fn is_open(&self) -> bool {
        self.method == "trust" || self.method == "ident"
    }

    fn matches_plain_localhost(&self) -> bool {
        ["host", "hostnossl", "hostnogssenc"].contains(&&*self.line.word(0))
            && self.range.is_none_or(|range| range.contains(AddressRange::of(Ipv4Addr::LOCALHOST.into())))
    }

    /// Whether the method is known to work the same on a Unix socket. GSSAPI needs TCP, and PAM is told the client's host.
    fn suits_socket(&self) -> bool {
        self.is_open() || [SCRAM, "md5", "password", "ldap", "reject"].contains(&&*self.method)
    }

    /// Without a source the rule is for the Unix socket.
    fn for_source(&self, source: Option<&str>, token_port: Option<u16>) -> String {
        let fields = self.line.fields();
        let options = fields[self.line.method_index() + 1..].iter();
        let options = options.filter(|option| !self.is_open() || option.starts_with("client"));
        let options: String = options.map(|option| format!(" {option}")).collect();
        let number = self.line.number;
        let kind = if source.is_some() { fields[0] } else { "local" };
        let address = source.map(|source| format!(" {source}")).unwrap_or_default();
        let rule = |users: &str, method: &str| {
            format!("{kind} {} {users}{address} {method}{options} # line {number}\n", fields[1])
        };
        let method = if self.is_open() { SCRAM } else { &self.method };
        // A rule cannot ask for two things of a user, so tokens count only where it takes all members.
        let takes_members = fields[2].split(',').any(|name| ["all", TOKEN_MEMBERS].contains(&name.trim()));
        let port = token_port.filter(|_| takes_members && !OTHER_METHODS.contains(&method));
        let by_token = port.map(|port| format!(r#"ldap ldapserver=127.0.0.1 ldapport={port} ldapprefix="cn=""#));
        by_token.map(|method| rule(TOKEN_MEMBERS, &method)).unwrap_or_default() + &rule(fields[2], method)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The numbers of the user's lines that the server would try for a client.
    fn matched(sources: &Sources, rules: &HostRules, client: &str) -> Vec<usize> {
        let source = format!(" {}/32 ", sources.of_client(client.parse().unwrap()));
        let lines = rules.text.lines().filter(|line| line.contains(&source));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).collect()
    }

    #[test]
    fn a_client_meets_the_rules_of_its_own_address() {
        let file = "local all all trust\nhost all all 127.0.0.1/32 md5\nhost all all 10.1.2.3/16 reject\n\
                    host all all 10.0.0.0 255.0.0.0 md5\nhost all all ::1/128 md5\nhost all all fd00::/8 md5\n\
                    host all all 0.0.0.0/0 md5\nhostssl all all all md5\nhost all all 127.0.0.0/8 md5";
        let mut sources = Sources::default();
        let rules = sources.translate(file, None).unwrap();
        for (client, lines) in [
            ("127.0.0.1", &[2, 7, 8, 9][..]),
            ("::ffff:127.0.0.1", &[2, 7, 8, 9]),
            ("127.64.0.2", &[7, 8, 9]),
            ("10.1.9.9", &[3, 4, 7, 8]),
            ("10.2.0.1", &[4, 7, 8]),
            ("192.0.2.1", &[7, 8]),
            ("::1", &[5, 8]),
            ("fd12::1", &[6, 8]),
            ("a01::", &[8]),
        ] {
            assert_eq!(matched(&sources, &rules, client), lines, "{client}");
        }
    }

    #[test]
    fn without_endpoints_a_rule_keeps_its_address_and_asks_for_a_password() {
        let file = "local all all trust\nhost all all 10.0.0.0 255.0.0.0 trust\nhostssl all a all reject";
        let text = Sources { is_direct: true, ..Sources::default() }.translate(file, None).unwrap().text;
        let expected = ["host all all 10.0.0.0 255.0.0.0 scram-sha-256 # line 2", "hostssl all a all reject # line 3"];
        assert_eq!(Vec::from_iter(text.lines().skip(4)), expected);
    }

    fn of_socket(sources: &mut Sources, file: &str) -> Vec<String> {
        let text = sources.translate(file, Some(9)).unwrap().text;
        text.lines().skip(4).filter_map(|line| line.strip_prefix("local ")).map(String::from).collect()
    }

    #[test]
    fn the_socket_has_the_rules_of_localhost_without_tls() {
        let file = "local all all peer\nlocal all all trust\nhostssl all all all cert\nhostgssenc all all all gss\n\
                    host all all ::1/128 md5\nhost all all 10.0.0.0/8 pam\nhostnossl all a 127.0.0.0 255.0.0.0 reject\n\
                    hostnogssenc db b all ident map=m\nhost all all 127.0.0.1/32 trust";
        let expected = [
            "all a reject # line 7",
            "db b scram-sha-256 # line 8",
            r#"all +quorate_token ldap ldapserver=127.0.0.1 ldapport=9 ldapprefix="cn=" # line 9"#,
            "all all scram-sha-256 # line 9",
        ];
        assert_eq!(of_socket(&mut Sources::default(), file), expected);
    }

    #[test]
    fn a_method_that_needs_tcp_closes_the_socket_for_good() {
        let mut sources = Sources::default();
        for file in ["host all a all gss\nhost all all all md5", "host all all all md5"] {
            assert!(of_socket(&mut sources, file).is_empty() && sources.needs_tcp());
        }
    }

    #[test]
    fn a_server_with_older_rules_lets_nobody_in_whom_they_refuse() {
        let mut sources = Sources::default();
        let old = sources.translate("host all all 10.0.0.0/8 reject\nhost all all all md5", None).unwrap();
        let new = sources.translate("host all all 10.1.0.0/16 md5", None).unwrap();
        assert_eq!(matched(&sources, &old, "10.1.0.1"), [0; 0]);
        assert_eq!(matched(&sources, &old, "10.2.0.1"), [1, 2]);
        assert_eq!(matched(&sources, &new, "10.1.0.1"), [1]);
        assert_eq!(matched(&sources, &new, "10.2.0.1"), [0; 0]);
    }

    #[test]
    fn open_methods_ask_for_a_password_and_members_for_a_token() {
        let token = r#"host db +quorate_token ldap ldapserver=127.0.0.1 ldapport=9 ldapprefix="cn=""#;
        for (users, method, expected, warnings) in [
            ("all", "trust", vec![token, "host db all scram-sha-256"], 1),
            ("a, +quorate_token", "md5", vec![token, "host db a, +quorate_token md5"], 0),
            ("a", "ident map=m clientcert=verify-ca", vec!["host db a scram-sha-256 clientcert=verify-ca"], 1),
            ("\"all\"", "md5", vec!["host db \"all\" md5"], 0),
            ("all", "reject", vec!["host db all reject"], 0),
            ("all", "cert map=m", vec!["host db all cert map=m"], 0),
        ] {
            let rules = Sources::default().translate(&format!("host db {users} ::1/128 {method}"), Some(9)).unwrap();
            let text = rules.text.replace(" 127.64.0.2/32", "").replace(" # line 1", "");
            assert_eq!((text.lines().skip(4).collect::<Vec<_>>(), rules.warnings.len()), (expected, warnings));
        }
    }

    #[test]
    fn a_line_that_cannot_keep_its_meaning_is_refused() {
        for (line, cause) in [
            ("host all all .example.com reject", "cannot match .example.com"),
            ("host all all samenet md5", "cannot match samenet"),
            ("host all all 10.0.0.0 255.0.255.0 md5", "cannot match"),
            ("host all all 10.0.0.0/33 md5", "cannot match"),
            ("host all a,@admins all md5", "@admins"),
            ("include more.conf", "include"),
            ("hots all all all md5", "hots"),
            ("host all all all scram", "not an authentication method"),
            ("host all", "not an authentication method"),
        ] {
            let why = Sources::default().translate(&format!("\n{line}"), None).err().unwrap();
            assert!(why.starts_with("line 2: ") && why.contains(cause), "{why}");
        }
        let many: String = (0..=RANGES_MAX).map(|n| format!("host all all fd00::{n}/128 md5\n")).collect();
        assert!(Sources::default().translate(&many, None).is_err_and(|why| why.contains("1000 address ranges")));
    }

    #[test]
    fn no_file_gives_the_server_an_open_rule_or_a_remote_client_the_local_source() {
        let good =
            b"host all all 127.0.0.1/32 trust\nhostssl a,\"b c\" all \\\n10.0.0.0 255.0.0.0 \"ident\" map=m # x\n";
        let mut translated = 0;
        for bytes in crate::dev::random::mutations(good) {
            let file = hba::from_bytes(&bytes);
            assert!(!hba::lines(&hba::closed(&file).unwrap_or(file.clone())).iter().any(HbaLine::is_trust), "{file:?}");
            let mut sources = Sources::default();
            let Ok(rules) = sources.translate(&file, Some(9)) else { continue };
            translated += 1;
            let is_open = |line: &HbaLine| ["trust", "ident", "peer"].contains(&&*line.word(line.method_index()));
            assert!(!hba::lines(&rules.text).iter().skip(4).any(is_open), "{file:?}");
            assert_ne!(sources.of_client([10, 0, 0, 1].into()), Ipv4Addr::LOCALHOST);
        }
        assert!(translated > 100);
    }
}
