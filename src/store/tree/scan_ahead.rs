//! Decides how far a scan reads ahead: not at all at first, and then twice as far as it has come. So a short scan reads
//! nothing in vain, and no scan reads more than three times what it uses.

/// A scan reads ahead from its item with this number on.
const FIRST: u32 = 2;

/// The progress of a scan through its items, which are leaves or long values.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct ScanAhead {
    passed: u32,
    /// The coming items that have been read ahead.
    covered: u32,
}

impl ScanAhead {
    /// Goes on to the next item. If it is time to read ahead, calls `read` with the number of items to read, from this one
    /// on. That returns how many it has read.
    #[inline]
    pub fn step(&mut self, items_max: usize, read: impl FnOnce(usize) -> usize) {
        self.passed = self.passed.saturating_add(1);
        if self.covered > 0 {
            self.covered -= 1;
        } else if self.passed >= FIRST && items_max > 1 {
            self.covered = read(items_max.min(2 * self.passed as usize)).saturating_sub(1) as u32;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_item_after_the_first_is_read_once_in_growing_batches() {
        let (mut scan, mut batches) = (ScanAhead::default(), Vec::new());
        for item in 0..150 {
            scan.step(64, |count| {
                batches.push(item..item + count);
                count
            });
        }
        assert_eq!(batches, [1..5, 5..17, 17..53, 53..117, 117..181]);
    }
}
