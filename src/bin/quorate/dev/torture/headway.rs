//! Tells a command that is slow from one that hangs, by its lines of progress.
//!
//! Beside commits, repair and coding pause for up to a second after each step. So the time of `cold` and `scrub` grows with
//! the log and with the load of the machine, and no fixed limit fits.

use serde_json::Value;
use std::collections::BTreeMap;

/// The keys that count work down.
const COUNTS: [&str; 2] = ["bytes_left", "repair_bytes_left"];

/// The lowest value of each count of one command.
#[derive(Default)]
pub struct Headway {
    /// By the line's key, the form that cold log has, and the count's key.
    least: BTreeMap<(String, String, &'static str), u64>,
}

impl Headway {
    /// Takes all that the command has printed so far. True if a count is lower than ever before. That cannot go on without
    /// end, and work that goes in circles does not count.
    pub fn has_advanced(&mut self, printed: &str) -> bool {
        let mut has_advanced = false;
        let lines = printed.lines().filter_map(|line| serde_json::from_str::<BTreeMap<String, Value>>(line).ok());
        for (name, facts) in lines.flatten() {
            for key in COUNTS {
                // Work may be found later, as when a wiped disk is noticed.
                let Some(left) = facts[key].as_u64().filter(|left| *left > 0) else { continue };
                let least = self.least.entry((name.clone(), facts["present"].to_string(), key)).or_insert(u64::MAX);
                has_advanced |= left < *least;
                *least = left.min(*least);
            }
        }
        has_advanced
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_a_new_low_of_a_count_is_headway() {
        let cold = |present: &str, left: u64, repair: u64| {
            json!({ "cold": { "present": present, "bytes_left": left, "repair_bytes_left": repair } }).to_string()
        };
        let table = [
            (cold("3+3", 90, 0), true),
            (cold("3+3", 90, 0), false),
            // A wiped disk is filled first.
            (cold("3+3", 90, 50), true),
            (cold("3+3", 90, 40), true),
            (cold("3+3", 90, 45), false),
            (cold("3+3", 90, 40), false),
            (cold("3+3", 10, 0), true),
            // The log is in copies, and is coded anew.
            (cold("2+4", 90, 0), true),
            (cold("2+4", 80, 0), true),
            (cold("2+4", 90, 0), false),
            (cold("2+4", 80, 0), false),
            (json!({ "scrub": { "bytes_left": 99 } }).to_string(), true),
            (json!({ "key": 1, "value": [2] }).to_string(), false),
            (r#"{"scrub":{"bytes_left":9"#.into(), false),
        ];
        let (mut headway, mut printed) = (Headway::default(), String::new());
        for (row, (line, has_advanced)) in table.into_iter().enumerate() {
            printed += &format!("{line}\n");
            assert_eq!(headway.has_advanced(&printed), has_advanced, "row {row}");
        }
    }
}
