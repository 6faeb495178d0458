//! Reads the lines of a `pg_hba.conf`, and closes its open logins. It does no I/O.
//!
//! The file has no fixed encoding. So each of its bytes is one character here.

use std::net::IpAddr;
use std::ops::Range;

pub const SCRAM: &str = "scram-sha-256";
/// An import ends the file with this line. Such a file never gets another rule.
pub const IMPORTED: &str = "# quorate has imported these rules.";
/// The rules of a new cluster, without their methods.
const OF_INITDB: [&str; 6] = [
    "local all all",
    "host all all 127.0.0.1/32",
    "host all all ::1/128",
    "local replication all",
    "host replication all 127.0.0.1/32",
    "host replication all ::1/128",
];

pub fn from_bytes(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}

/// The reverse of [`from_bytes`].
pub fn to_bytes(text: &str) -> Vec<u8> {
    text.chars().map(|c| c as u8).collect()
}

/// A line, with the lines that a backslash joins to it.
pub struct HbaLine {
    /// Of its first line, from 1.
    pub number: usize,
    text: String,
    fields: Vec<Range<usize>>,
}

pub fn lines(file: &str) -> Vec<HbaLine> {
    let mut all = Vec::new();
    let mut rest = file.lines().zip(1..);
    while let Some((first, number)) = rest.next() {
        let mut text = first.to_owned();
        while text.ends_with('\\') {
            text.pop();
            let Some((next, _)) = rest.next() else { break };
            text += next;
        }
        all.push(HbaLine { number, fields: fields(&text), text });
    }
    all
}

/// Spaces end a field, unless they are quoted or follow a comma.
fn fields(line: &str) -> Vec<Range<usize>> {
    let mut all: Vec<Range<usize>> = Vec::new();
    let mut is_quoted = false;
    let mut is_open = false;
    let mut follows_comma = false;
    for (at, c) in line.char_indices() {
        let end = at + c.len_utf8();
        match (c, all.last_mut().filter(|_| is_open)) {
            ('#', _) if !is_quoted => break,
            (' ' | '\t' | '\r', _) if !is_quoted => {
                is_open = follows_comma;
                continue;
            }
            (',', None) => continue,
            (_, Some(field)) => field.end = end,
            (_, None) => all.push(at..end),
        }
        is_open = true;
        is_quoted ^= c == '"';
        follows_comma = c == ',' && !is_quoted;
    }
    all
}

impl HbaLine {
    /// As they are written.
    pub fn fields(&self) -> Vec<&str> {
        self.fields.iter().map(|field| &self.text[field.clone()]).collect()
    }

    /// A field without its quotes. It is empty if the line has no such field.
    pub fn word(&self, index: usize) -> String {
        self.fields().get(index).map_or_else(String::new, |field| field.replace('"', ""))
    }

    /// The index of the field that names the method.
    pub fn method_index(&self) -> usize {
        match self.word(0).as_str() {
            "local" => 3,
            // A mask follows it.
            _ if self.word(3).parse::<IpAddr>().is_ok() => 5,
            _ => 4,
        }
    }

    /// Whether it lets clients in without a secret.
    pub fn is_trust(&self) -> bool {
        self.word(self.method_index()) == "trust"
    }
}

/// The file with SCRAM in the place of `trust`. A new cluster's file also gets a rule for all addresses, so that the
/// address on which it is served decides who reaches it. None if nothing changes.
pub fn closed(file: &str) -> Option<String> {
    let mut lines = lines(file);
    let rules = lines.iter().filter(|line| !line.fields.is_empty());
    let without_method =
        |line: &HbaLine| line.fields().split_last().map(|(_, rest)| rest.join(" ")).unwrap_or_default();
    let is_new = !file.contains(IMPORTED)
        && rules.clone().map(without_method).eq(OF_INITDB)
        && rules.clone().all(|line| line.word(line.method_index()) != "reject");
    let mut is_changed = false;
    for line in lines.iter_mut().filter(|line| line.is_trust()) {
        line.text.replace_range(line.fields[line.method_index()].clone(), SCRAM);
        is_changed = true;
    }
    let mut text: String = lines.iter().map(|line| format!("{}\n", line.text)).collect();
    if is_new {
        text += &format!(
            "# Clients of other machines. `quorate serve` lets them in only with TLS.\nhost all all all {SCRAM}\n"
        );
    }
    (is_changed || is_new).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_end_where_the_server_ends_them() {
        for (line, fields) in [
            ("  host\tall all ::1/128 trust # why", &["host", "all", "all", "::1/128", "trust"][..]),
            ("# host all", &[]),
            ("host a, b,c ,d x#y", &["host", "a, b,c", "d", "x"]),
            (r#"host "a #b"," c" "x,"  y"#, &["host", r#""a #b"," c""#, r#""x,""#, "y"]),
            ("host a \\\r\n b\r\n", &["host", "a", "b"]),
            ("# a \\\nhost b", &[]),
        ] {
            assert_eq!(lines(line).iter().flat_map(HbaLine::fields).collect::<Vec<_>>(), fields, "{line}");
        }
    }

    #[test]
    fn only_the_method_trust_is_replaced() {
        for (file, expected) in [
            ("host trust trust all trust # trust", Some("host trust trust all scram-sha-256 # trust\n")),
            ("local all all \"trust\"", Some("local all all scram-sha-256\n")),
            ("host a b 10.0.0.0 255.0.0.0 \\\ntrust", Some("host a b 10.0.0.0 255.0.0.0 scram-sha-256\n")),
            ("host all trust all reject\n# host all all all trust", None),
            ("host all all trust md5", None),
            ("", None),
        ] {
            assert_eq!(closed(file).as_deref(), expected, "{file}");
        }
    }

    #[test]
    fn the_file_of_a_new_cluster_gets_one_rule_for_other_machines() {
        let file = from_bytes(b"# caf\xe9\n") + &OF_INITDB.map(|rule| format!("{rule} trust\n")).concat();
        let once = closed(&file).unwrap();
        assert!(once.ends_with("\nhost all all all scram-sha-256\n") && !once.contains("trust"));
        assert!(to_bytes(&once).starts_with(b"# caf\xe9\n"));
        assert_eq!(closed(&once), None);
        assert!(!closed(&(file + IMPORTED)).unwrap().contains("all all all"));
    }
}
