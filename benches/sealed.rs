//! An encrypted volume beside a plain one. They take short turns, so that a noisy machine slows both alike. Prints the
//! median times in microseconds, as JSON.
//!
//! ```text
//! cargo bench --features encrypt-aws-lc --bench sealed -- DIR [--rounds=6]
//! ```
#![allow(clippy::unwrap_used, missing_docs, reason = "a benchmark that fails shows the line")]

mod common;

use common::statistics::median;
use common::{PAGE, add_pages, flags, microseconds, patch};
use quorate::{Keys, Options, PageId, Secret, Volume};
use serde_json::json;
use std::hint::black_box;

const PAGES: u64 = 4096;

fn commit(volume: &Volume, page: u64) {
    patch(volume, PageId(page), &[7; 100]).unwrap();
}

fn fill(volume: &Volume) {
    for _ in 0..PAGES / 64 {
        add_pages(volume, 64, |page| vec![page.0 as u8 | 1; PAGE]);
    }
}

/// Runs `work` with each number on both volumes, `turn` numbers at a time, and adds the microseconds to `times`.
fn in_turns(both: &[Volume; 2], times: &mut [Vec<f64>; 2], (count, turn): (u64, u64), work: impl Fn(&Volume, u64)) {
    for first in (0..count).step_by(turn as usize) {
        for side in [0, 1].map(|side| (side + first / turn) as usize % 2) {
            for n in first..first + turn {
                times[side].push(microseconds(|| work(&both[side], n)));
            }
        }
    }
}

fn main() {
    let dir = flags::words().into_iter().next();
    let options = [Options::default(), Options::default().keys(Keys::secret(Secret::new(&[7; 32])))];
    let mut times: [[Vec<f64>; 2]; 4] = Default::default();
    // The place of a volume on the disk matters, too. So each round has new ones, and the other kind is made first.
    for round in 0..flags::number("rounds", 6) as usize {
        let dir = tempfile::tempdir_in(dir.as_deref().unwrap_or(env!("CARGO_TARGET_TMPDIR"))).unwrap();
        let at = |side: usize| dir.path().join(side.to_string());
        for side in [round % 2, 1 - round % 2] {
            std::fs::create_dir(at(side)).unwrap();
            let volume = Volume::create(at(side), &options[side]).unwrap();
            fill(&volume);
            volume.close().unwrap();
        }
        let both = [0, 1].map(|side| Volume::open(at(side), &options[side]).unwrap());
        let read = |volume: &Volume, page| drop(black_box(volume.read(PageId(page)).unwrap()));
        in_turns(&both, &mut times[0], (2000, 10), |volume, n| read(volume, 1 + n * 1237 % PAGES));
        in_turns(&both, &mut times[1], (200, 1), |volume, _| (0..1000).for_each(|n| read(volume, 1 + n % 16)));
        in_turns(&both, &mut times[2], (3000, 20), |volume, n| commit(volume, 1 + n % 16));
        in_turns(&both, &mut times[3], (20, 1), |volume, _| {
            let client = |page| (0..100).for_each(|_| commit(volume, page));
            std::thread::scope(|scope| (1..=16).for_each(|page| drop(scope.spawn(move || client(page)))));
        });
    }
    let names = ["cold read", "1,000 cached reads", "lone commit", "100 commits from each of 16 threads"];
    for (name, sides) in names.into_iter().zip(times) {
        let [plain, encrypted] = sides.map(median);
        println!("{}", json!({ "what": name, "plain_us": plain, "encrypted_us": encrypted }));
    }
}
