//! Estimates the work that commits have left for later. The catalog lists all of it, so it can be estimated for any
//! state.

use super::{Catalog, Part};
use crate::health::Debt;
use crate::store::error::StoreError;
use crate::store::tree::pages::ReadPages;

/// The maximum number of subtrees per level that are read to estimate how many pages wait to be freed.
const SAMPLED_PARTS: usize = 32;
/// The estimate of the pages to free stops after reading this many subtrees, because damaged pages may form a cycle.
const READ_MAX: usize = 2048;

impl Catalog {
    /// The debt of a state. Staged pages count as pages to be freed, because the state does not tell whether they will
    /// ever be committed.
    pub fn debt(&self, pages: &impl ReadPages) -> Result<Debt, StoreError> {
        let page_size = pages.page_size() as u64;
        let journals = self.journals(pages)?.iter().map(|journal| Part::Listed(journal.list)).collect();
        let in_journals = estimate_pages(pages, journals)?.saturating_mul(page_size);
        Ok(Debt {
            unfreed_bytes: estimate_pages(pages, self.unused(pages)?)?.saturating_mul(page_size),
            unmerged_bytes: self.all_runs(pages)?.iter().map(|run| run.bytes).fold(in_journals, u64::saturating_add),
        })
    }
}

/// Estimates the number of pages in these unreferenced parts of trees, files and values.
pub(crate) fn estimate_pages(pages: &impl ReadPages, parts: Vec<Part>) -> Result<u64, StoreError> {
    // The estimate samples the unreferenced data. Sample small values separately from trees and large values, or the
    // sample could miss one removed table among thousands of removed values.
    let (small, large) = parts.into_iter().partition(|part| matches!(part, Part::Blocks { level: 0 | 1, .. }));
    Ok((extrapolate(pages, small)? + extrapolate(pages, large)?).round() as u64)
}

/// Estimates the number of pages in unreferenced subtrees, level by level. Each sampled subtree stands for an equal
/// share of its level.
fn extrapolate(pages: &impl ReadPages, mut level: Vec<Part>) -> Result<f64, StoreError> {
    let mut total = 0.0;
    let mut weight = 1.0;
    let mut read = 0;
    while !level.is_empty() && read < READ_MAX {
        let count = level.len().min(SAMPLED_PARTS);
        weight *= level.len() as f64 / count as f64;
        let mut next = Vec::new();
        for place in 0..count {
            let (page_ids, below) = match level[(2 * place + 1) * level.len() / (2 * count)].expand(pages) {
                // Leave an unreadable page out of the estimate. The pages below it are found when it is freed.
                Err(e) if e.is_damage() => continue,
                expanded => expanded?,
            };
            total += weight * page_ids.len() as f64;
            next.extend(below);
        }
        read += count;
        level = next;
    }
    Ok(total)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::tree::Tree;
    use crate::store::tree::blocks::Blocks;
    use crate::store::tree::node::CellValue;
    use crate::store::tree::pages::PagesMut;
    use crate::store::tree::pages::memory::MemoryPages;

    #[test]
    fn a_table_among_many_values_is_estimated_within_a_tenth() {
        let mut pages = MemoryPages::new(4096);
        let root = pages.alloc().unwrap();
        let tree = Tree::format(&mut pages, root, 1).unwrap();
        for key in 0..3000u32 {
            tree.insert(&mut pages, &key.to_be_bytes(), CellValue::Inline(&[7; 900])).unwrap();
        }
        let mut parts = vec![Part::Tree(root)];
        for _ in 0..200 {
            let mut value = Blocks::EMPTY;
            value.write_at(&mut pages, 0, &[1; 10_000]).unwrap();
            parts.extend(Part::overflow(4096, value.len, value.root));
        }
        let all = pages.pages.len() as u64;
        assert!(estimate_pages(&pages, parts).unwrap().abs_diff(all) <= all / 10);
        assert_eq!(estimate_pages(&pages, Vec::new()).unwrap(), 0);
    }
}
