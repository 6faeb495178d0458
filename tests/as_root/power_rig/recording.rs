//! A recorded run, and the cuts that can be made of it. Pure.

use super::coverage::CommitFacts;
use super::image::Image;
use super::plan::CLIENTS_MAX;
use super::survival::{Event, Odds, at_risk, remains};
use crate::common::Random;

/// The commits of each client that must be there.
pub type Promised = [u64; CLIENTS_MAX];

/// The disks after a power cut.
#[derive(Clone, Default)]
pub struct Cut {
    pub images: Vec<Image>,
    /// None: the disks are blank.
    pub promised: Option<Promised>,
    pub missing: u64,
    pub torn: u64,
}

pub struct Recording {
    pub before: Cut,
    pub events: Vec<Event>,
    /// The number of events before the workload began.
    pub mounted: usize,
}

impl Recording {
    /// The moments directly after acknowledgements. A moment is the number of events before it.
    pub fn acknowledgements(&self) -> Vec<usize> {
        (1..=self.events.len()).filter(|end| matches!(self.events[end - 1], Event::Acknowledged { .. })).collect()
    }

    pub fn promised(&self, moment: usize) -> Promised {
        let mut promised = self.before.promised.unwrap_or_default();
        for event in &self.events[..moment] {
            if let Event::Acknowledged { client, commits } = *event {
                promised[client] = promised[client].max(commits);
            }
        }
        promised
    }

    /// By turns: after an acknowledgement; at any moment; after the acknowledgement that ends a long stretch without
    /// one; within such a stretch. Opens, closes, freeing and idle work lie in those stretches.
    ///
    /// Of several such moments it takes the one with the most writes that are not durable.
    pub fn moment(&self, turn: u64, seed: u64) -> usize {
        let mut random = Random::new(seed);
        let acknowledgements = self.acknowledgements();
        // Nothing is promised of a volume that is still being created.
        let first = if self.before.promised.is_some() { self.mounted } else { acknowledgements[0] };
        let bounds: Vec<usize> = [first].into_iter().chain(acknowledgements.iter().copied()).collect();
        let mut stretches: Vec<&[usize]> = bounds.windows(2).collect();
        stretches.sort_by_key(|stretch| std::cmp::Reverse(stretch[1] - stretch[0]));
        let mut within = |from: usize, to: usize| from + random.below((to - from + 1) as u64) as usize;
        let draw = |_| {
            let long = stretches[within(0, stretches.len().min(16) - 1)];
            match turn % 4 {
                0 => acknowledgements[within(0, acknowledgements.len() - 1)],
                1 => within(first, self.events.len()),
                2 => long[1],
                _ => within(long[0], long[1]),
            }
        };
        (0..[8, 2, 1, 2][turn as usize % 4]).map(draw).max_by_key(|moment| self.risk(*moment)).unwrap()
    }

    /// By turns: directly after the acknowledgement of one of these commits; at any moment before the next one.
    pub fn moment_after(&self, commits: &[&CommitFacts], turn: u64, seed: u64) -> usize {
        let mut random = Random::new(seed);
        let draw = |_| {
            let moments = &commits[random.below(commits.len() as u64) as usize].moments;
            moments.start + if turn.is_multiple_of(2) { 0 } else { random.below(moments.len() as u64) as usize }
        };
        (0..[8, 2][turn as usize % 2]).map(draw).max_by_key(|moment| self.risk(*moment)).unwrap()
    }

    fn risk(&self, moment: usize) -> usize {
        (0..self.before.images.len()).map(|disk| at_risk(&self.events[..moment], disk)).sum()
    }

    /// The power fails for all disks at once.
    pub fn cut(&self, moment: usize, odds: Odds, seed: u64) -> Cut {
        let mut cut =
            Cut { images: self.before.images.clone(), promised: Some(self.promised(moment)), ..Cut::default() };
        for (disk, image) in cut.images.iter_mut().enumerate() {
            let left = remains(&self.events[..moment], disk, odds, seed.wrapping_add(disk as u64));
            left.pieces.iter().for_each(|piece| image.put(piece));
            cut.missing += left.missing;
            cut.torn += left.torn;
        }
        cut
    }

    /// The flushes and the written bytes of all disks, from the first acknowledgement on.
    pub fn costs(&self) -> (u64, u64) {
        let events = &self.events[self.acknowledgements()[0]..];
        let bytes = |event: &Event| match event {
            Event::Write { pieces, .. } => pieces.iter().map(|(_, bytes)| bytes.len() as u64).sum(),
            _ => 0,
        };
        (
            events.iter().filter(|event| matches!(event, Event::Flush { .. })).count() as u64,
            events.iter().map(bytes).sum(),
        )
    }
}
