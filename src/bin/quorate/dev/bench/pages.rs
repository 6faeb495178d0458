//! The pages that a benchmark works on: how they are made, and how one of them is patched.

use crate::cli_error::CliError;
use crate::dev::random::Xorshift;
use quorate::{PageCommit, PageId, Volume};

/// Bytes that a small commit changes.
pub const PATCH: usize = 100;

/// Bytes that do not pack.
pub fn noise(random: &mut Xorshift, len: usize) -> Vec<u8> {
    std::iter::repeat_with(|| random.next().to_le_bytes()).flatten().take(len).collect()
}

/// Made-up orders as lines of JSON, which pack to about half.
pub fn json(random: &mut Xorshift, len: usize) -> Vec<u8> {
    let line = || {
        let (id, customer, second) = (random.next(), random.index(1 << 24), random.index(1 << 25));
        let (state, cents) = (["open", "paid", "shipped", "returned"][random.index(4)], random.index(100_000));
        format!(
            "{{\"id\":\"{id:016x}\",\"customer\":{customer},\"time\":17{second:08},\"state\":\"{state}\",\"cents\":{cents}}}\n"
        )
    };
    std::iter::repeat_with(line).flat_map(String::into_bytes).take(len).collect()
}

/// Makes `count` pages with MTRs of at most `per_mtr` pages each. `image` gives the content of a page; none leaves it
/// zeroed.
pub fn make(
    volume: &Volume,
    count: u64,
    per_mtr: u64,
    mut image: impl FnMut(PageId) -> Option<Vec<u8>>,
) -> Result<Vec<PageId>, CliError> {
    let mut pages = Vec::with_capacity(count as usize);
    while (pages.len() as u64) < count {
        let mut mtr = volume.begin();
        for _ in 0..per_mtr.min(count - pages.len() as u64) {
            let page = mtr.alloc()?;
            if let Some(image) = image(page) {
                mtr.put(page, image);
            }
            pages.push(page);
        }
        drop(mtr.commit()?);
    }
    volume.sync().wait()?;
    Ok(pages)
}

/// Pages that small commits change at random.
pub struct PatchTarget<'a> {
    pub volume: &'a Volume,
    pub pages: &'a [PageId],
    pub page_size: usize,
}

impl PatchTarget<'_> {
    /// Changes [`PATCH`] bytes somewhere in one of the pages.
    pub fn patch(&self, random: &mut Xorshift) -> Result<PageCommit, CliError> {
        let page = self.pages[random.index(self.pages.len())];
        let offset = random.index(self.page_size - PATCH);
        let mut mtr = self.volume.begin();
        mtr.patch(
            page,
            offset as u32,
            &[(); PATCH.div_ceil(8)].map(|()| random.next().to_le_bytes()).as_flattened()[..PATCH],
        );
        Ok(mtr.commit()?)
    }
}
