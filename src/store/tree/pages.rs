//! The pages that trees and files are made of, in one state of a volume.

use crate::base::lsn::PageId;
use crate::error::ReadError;
use crate::store::error::StoreError;
use bytes::Bytes;

/// Enough zeros for the largest page.
static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

/// Returns `len` zero bytes. `len` must not exceed the largest page size.
pub(crate) fn zeros(len: usize) -> &'static [u8] {
    &ZEROS[..len]
}

/// Whether a page, or a part of one, has only zeros. A comparison of slices is many times faster than a loop.
pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    bytes == zeros(bytes.len())
}

/// Reads the pages of one state.
pub(crate) trait ReadPages {
    /// Bytes in a page: a power of two from 4 KiB to 64 KiB.
    fn page_size(&self) -> usize;

    /// Reads a page. Later changes do not alter the returned bytes, and cloning them copies nothing.
    fn read(&self, page: PageId) -> Result<Bytes, StoreError>;

    /// Hints that these pages will be read soon.
    fn prefetch(&self, _pages: &[PageId]) {}

    /// The most pages that a scan should prefetch at once.
    fn read_ahead_max(&self) -> usize {
        0
    }

    /// Whether a long value can be read without its pages, because it is cached in one piece.
    fn has_value(&self, _root: PageId) -> bool {
        false
    }

    /// The cached copy of a tree's branch page, if [`ReadPages::keep_branch`] has kept one.
    fn kept_branch(&self, _page: PageId) -> Option<&Bytes> {
        None
    }

    /// Offers a branch page for caching. Every lookup reads branches, so an immutable state may keep some.
    fn keep_branch(&self, _page: PageId, _bytes: Bytes) {}

    /// Page 0. It is missing if the volume's creation was killed: the next open for writing finishes that.
    fn first_page(&self) -> Result<Option<Bytes>, StoreError> {
        match self.read(PageId::ROOT) {
            Err(StoreError::Read(ReadError::NoSuchPage(_))) => Ok(None),
            page => page.map(Some),
        }
    }
}

/// A set of page changes that take effect together or not at all. Reads through it see those changes.
pub(crate) trait PagesMut: ReadPages {
    /// A new page of zeros.
    fn alloc(&mut self) -> Result<PageId, StoreError>;

    /// The page, to be changed in place. Only the bytes that end up different are logged. So a caller may rewrite whole
    /// arrays, but should not move bytes needlessly.
    fn edit(&mut self, page: PageId) -> Result<&mut [u8], StoreError>;

    /// Changes the bytes of a page from `at` on.
    fn write(&mut self, page: PageId, at: usize, bytes: &[u8]) -> Result<(), StoreError> {
        self.edit(page)?[at..][..bytes.len()].copy_from_slice(bytes);
        Ok(())
    }

    /// Whether writing a block of a file or value must allocate a new page for it, so that the block can be staged
    /// ahead of the commit.
    fn must_move(&self, _page: PageId) -> bool {
        false
    }

    /// Records that the catalog now lists more unreferenced pages, which must be freed in the background.
    fn must_free(&mut self) {}

    fn free(&mut self, page: PageId) -> Result<(), StoreError>;
}

#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod memory {
    //! Pages in memory, for tests of the data structures that are built from pages.

    use super::*;
    use std::collections::BTreeMap;

    /// Pages in memory.
    #[derive(Clone)]
    pub(crate) struct MemoryPages {
        pub size: usize,
        pub pages: BTreeMap<PageId, Vec<u8>>,
        next: u64,
    }

    impl MemoryPages {
        pub fn new(size: usize) -> MemoryPages {
            MemoryPages { size, pages: BTreeMap::new(), next: 1 }
        }
    }

    impl ReadPages for MemoryPages {
        fn page_size(&self) -> usize {
            self.size
        }

        fn read(&self, page: PageId) -> Result<Bytes, StoreError> {
            let bytes = self.pages.get(&page).ok_or(ReadError::NoSuchPage(page))?;
            Ok(Bytes::copy_from_slice(bytes))
        }
    }

    impl PagesMut for MemoryPages {
        fn alloc(&mut self) -> Result<PageId, StoreError> {
            let page = PageId(self.next);
            self.next += 1;
            self.pages.insert(page, vec![0; self.size]);
            Ok(page)
        }

        fn edit(&mut self, page: PageId) -> Result<&mut [u8], StoreError> {
            Ok(self.pages.get_mut(&page).ok_or(ReadError::NoSuchPage(page))?)
        }

        fn free(&mut self, page: PageId) -> Result<(), StoreError> {
            self.pages.remove(&page).ok_or(ReadError::NoSuchPage(page))?;
            Ok(())
        }
    }
}
