//! The parts of a store that a simulated transaction has read and written. They tell whether a conflict has a reason.

use std::ops::RangeInclusive;

pub const ALL: RangeInclusive<u32> = 0..=u32::MAX;

/// Tables go by their places in the model.
#[derive(Clone, PartialEq, Debug)]
enum UsedPart {
    Keys(usize, RangeInclusive<u32>),
    /// Opening a table reads this, and removing it writes this.
    Name(usize),
    /// Making and removing a table write this. Removing also reads it.
    Tree(usize),
    /// Conflicts of files go by pages, which the model does not know.
    Files,
}

impl UsedPart {
    fn overlaps(&self, other: &UsedPart) -> bool {
        match (self, other) {
            (UsedPart::Keys(a, own), UsedPart::Keys(b, other)) => {
                a == b && own.start().max(other.start()) <= own.end().min(other.end())
            }
            _ => self == other,
        }
    }
}

#[derive(Clone, Default, Debug)]
pub struct TxnFootprint {
    read: Vec<UsedPart>,
    written: Vec<UsedPart>,
}

impl TxnFootprint {
    pub fn opens(&mut self, table: usize) {
        self.read.push(UsedPart::Name(table));
    }

    pub fn reads(&mut self, table: usize, keys: RangeInclusive<u32>) {
        self.read.push(UsedPart::Keys(table, keys));
    }

    /// A key that the transaction has written itself tells nothing of other ones.
    pub fn reads_unless_written(&mut self, table: usize, key: u32) {
        let key = UsedPart::Keys(table, key..=key);
        if !self.written.iter().any(|written| written.overlaps(&key)) {
            self.read.push(key);
        }
    }

    pub fn writes(&mut self, table: usize, keys: RangeInclusive<u32>) {
        self.written.push(UsedPart::Keys(table, keys));
    }

    pub fn makes(&mut self, table: usize) {
        self.written.push(UsedPart::Tree(table));
    }

    /// Spilled keys count as written together with all keys between them.
    pub fn spills(&mut self, table: usize) {
        let written = self.written.iter().filter_map(|part| match part {
            UsedPart::Keys(own, keys) if *own == table => Some((*keys.start(), *keys.end())),
            _ => None,
        });
        if let Some((first, last)) = written.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1))) {
            self.writes(table, first..=last);
        }
    }

    pub fn removes(&mut self, table: usize) {
        self.read.push(UsedPart::Tree(table));
        self.written.extend([UsedPart::Name(table), UsedPart::Tree(table), UsedPart::Keys(table, ALL)]);
    }

    pub fn uses_files(&mut self) {
        self.read.push(UsedPart::Files);
        self.written.push(UsedPart::Files);
    }

    /// Whether the other transaction has written something that this one has read.
    pub fn depends_on(&self, other: &TxnFootprint) -> bool {
        self.read.iter().any(|read| other.written.iter().any(|written| read.overlaps(written)))
    }
}
