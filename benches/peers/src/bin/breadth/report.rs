//! Collects the times of all engines, and formats them as a Markdown table.

use crate::engine::Memory;
use crate::timing::Kind;
use anyhow::{Context, Result, bail};
use clap::ValueEnum;
use std::collections::BTreeMap;

pub const OURS: &str = "quorate";
/// The name of the other build's quorate.
pub const BEFORE: &str = "before";
/// No call should take more than this many times as long as the best peer's.
const RATIO_MAX: f64 = 3.0;

struct Row {
    name: String,
    kind: Kind,
    /// The microseconds of each round.
    times: BTreeMap<(Memory, &'static str), Vec<f64>>,
}

impl Row {
    fn median(&self, memory: Memory, side: &'static str) -> Option<f64> {
        let mut times = self.times.get(&(memory, side))?.clone();
        times.sort_by(f64::total_cmp);
        Some((times[(times.len() - 1) / 2] + times[times.len() / 2]) / 2.0)
    }

    fn best_peer(&self, memory: Memory) -> Option<(&'static str, f64)> {
        let peers = self.times.keys().map(|(_, side)| *side).filter(|side| ![OURS, BEFORE].contains(side));
        peers.filter_map(|peer| Some((peer, self.median(memory, peer)?))).min_by(|a, b| a.1.total_cmp(&b.1))
    }

    fn ratio(&self, memory: Memory) -> Option<f64> {
        Some(self.median(memory, OURS)? / self.best_peer(memory)?.1)
    }
}

/// A number with at least two significant digits.
fn figure(number: Option<f64>) -> String {
    number
        .map_or(String::new(), |number| format!("{number:.*}", (1.0 - number.log10().floor()).clamp(0.0, 4.0) as usize))
}

#[derive(Default)]
pub struct Results(Vec<Row>);

impl Results {
    /// Adds a line that [`Run::time`](crate::timing::Run::time) has printed.
    pub fn add(&mut self, suite: &str, memory: Memory, side: &'static str, line: &str) -> Result<()> {
        let [kind, name, time] = line.split('\t').collect::<Vec<_>>()[..] else { bail!("not a row: {line}") };
        let kind = *Kind::value_variants().get(kind.parse::<usize>()?).context("not a kind of row")?;
        let name = format!("{suite}: {name}");
        let at = self.0.iter().position(|row| row.name == name).unwrap_or(self.0.len());
        if at == self.0.len() {
            self.0.push(Row { name, kind, times: BTreeMap::new() });
        }
        self.0[at].times.entry((memory, side)).or_default().push(time.parse()?);
        Ok(())
    }

    pub fn table(&self, columns: &[Memory], has_before: bool) -> String {
        let line = |first: &str, cells: &dyn Fn(Memory) -> [String; 4]| {
            let cells = columns.iter().flat_map(|memory| cells(*memory).into_iter().skip(usize::from(!has_before)));
            format!("| {first} | {} |\n", Vec::from_iter(cells).join(" | "))
        };
        let head =
            |memory: Memory| [BEFORE, OURS, "best peer", "ratio"].map(|name| format!("{}: {name}", memory.name()));
        let mut table = line("Call, µs", &head) + &line("---", &|_| ["---:"; 4].map(String::from));
        for row in &self.0 {
            table += &line(&row.name, &|memory| {
                let peer = row.best_peer(memory).map(|(peer, time)| format!("{peer} {}", figure(Some(time))));
                let ratio = figure(row.ratio(memory));
                let ratio = if row.kind == Kind::Durable { format!("({ratio})") } else { ratio };
                [figure(row.median(memory, BEFORE)), figure(row.median(memory, OURS)), peer.unwrap_or_default(), ratio]
            });
        }
        table + "\n" + &String::from_iter(columns.iter().map(|memory| self.summary(*memory)))
    }

    fn summary(&self, memory: Memory) -> String {
        let ratios = |has: fn(Kind) -> bool| {
            Vec::from_iter(self.0.iter().filter(|row| has(row.kind)).filter_map(|row| row.ratio(memory)))
        };
        let (reads, all) = (ratios(|kind| kind == Kind::Read), ratios(|kind| kind != Kind::Durable));
        let mean =
            (!reads.is_empty()).then(|| (reads.iter().map(|ratio| ratio.ln()).sum::<f64>() / reads.len() as f64).exp());
        format!(
            "- {}: {} of {} calls take more than {RATIO_MAX} times the best peer's time. The geometric mean of the reads is {}.\n",
            memory.name(),
            all.iter().filter(|ratio| **ratio > RATIO_MAX).count(),
            all.len(),
            figure(mean),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians_are_compared_with_the_best_peer_and_durable_rows_have_no_goal() -> Result<()> {
        let mut results = Results::default();
        let times = [(OURS, 1), (OURS, 8), (OURS, 90), ("redb", 2), ("fjall", 5), (BEFORE, 1)];
        for (side, time) in times {
            results.add("s", Memory::Equal, side, &format!("0\tget\t{time}"))?;
            results.add("s", Memory::Equal, side, &format!("2\tcommit\t{time}00"))?;
        }
        let table = results.table(&[Memory::Equal], false);
        assert!(table.contains("| s: get | 8.0 | redb 2.0 | 4.0 |\n| s: commit | 800 | redb 200 | (4.0) |"), "{table}");
        assert!(table.contains("1 of 1 calls") && table.ends_with("is 4.0.\n"), "{table}");
        Ok(())
    }
}
