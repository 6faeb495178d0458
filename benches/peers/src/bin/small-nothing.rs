//! A program without an engine: see [`small`].

mod small;

use small::{Result, Small};
use std::path::Path;

struct Nothing;

impl Small for Nothing {
    fn open_or_create(_: &Path) -> Result<Self> {
        Ok(Nothing)
    }

    fn insert(&self, _: &[Vec<u8>]) -> Result<()> {
        Ok(())
    }

    fn contains(&self, _: u64) -> Result<bool> {
        Ok(false)
    }

    fn close(self) -> Result<()> {
        Ok(())
    }
}

fn main() -> Result<()> {
    small::run::<Nothing>()
}
