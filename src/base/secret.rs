//! Memory for keys.

use crate::os;
use memmap2::MmapMut;
use std::alloc::{Layout, handle_alloc_error};
use std::hint::black_box;

/// A key held in dedicated memory, which is wiped on drop and, on Linux, excluded from core dumps.
pub struct Secret(MmapMut);

impl Secret {
    /// Copies a key. The caller should wipe the original.
    pub fn new(key: &[u8; 32]) -> Secret {
        Secret::copy(key)
    }

    pub(crate) fn copy(bytes: &[u8]) -> Secret {
        let mut secret = Secret::zeroed(bytes.len());
        secret.0.copy_from_slice(bytes);
        secret
    }

    pub(crate) fn zeroed(len: usize) -> Secret {
        let memory = MmapMut::map_anon(len).unwrap_or_else(|_| handle_alloc_error(Layout::new::<[u8; 4096]>()));
        os::memory::exclude_from_core_dumps(&memory);
        Secret(memory)
    }

    /// The first 32 bytes.
    pub(crate) fn key(&self) -> &[u8; 32] {
        self.0.first_chunk().unwrap_or_else(|| unreachable!("only passphrases are shorter"))
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.0
    }
}

impl Drop for Secret {
    fn drop(&mut self) {
        self.0.fill(0);
        black_box(&mut self.0[..]);
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// Bytes of stack that ciphers and hashes use at most.
const STACK: usize = if cfg!(debug_assertions) { 96 << 10 } else { 16 << 10 };

/// Calls `f`, and wipes the stack that it has used, because libraries leave copies of keys there.
pub(crate) fn without_traces<R>(f: impl FnOnce() -> R) -> R {
    #[inline(never)]
    fn below<R>(f: impl FnOnce() -> R) -> R {
        f()
    }
    #[inline(never)]
    fn wipe() {
        black_box(&mut [0u8; STACK]);
    }
    let result = below(f);
    wipe();
    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;
    use std::os::fd::AsRawFd;
    use std::os::unix::fs::FileExt;

    /// A pipe keeps the page after it is unmapped, so it shows what the kernel gets back.
    #[test]
    #[allow(unsafe_code)]
    fn a_key_is_wiped_before_its_memory_is_given_back() {
        let (mut secret, (mut out, into)) = (Secret::new(&[1; 32]), std::io::pipe().unwrap());
        let key = libc::iovec { iov_base: secret.bytes_mut().as_mut_ptr().cast(), iov_len: 32 };
        // SAFETY: the kernel takes references to the page, which is mapped during the call.
        assert_eq!(unsafe { libc::vmsplice(into.as_raw_fd(), [key; 2].as_ptr(), 2, 0) }, 64);
        let mut seen = [0; 32];
        secret.bytes_mut().fill(2);
        out.read_exact(&mut seen).unwrap();
        assert_eq!(seen, [2; 32], "the pipe has a copy, and not the page");
        drop(secret);
        out.read_exact(&mut seen).unwrap();
        assert_eq!(seen, [0; 32]);
    }

    #[test]
    fn a_key_on_the_stack_is_wiped_after_the_call() {
        const DEPTH: usize = STACK / 2;
        /// Leaves a key deep enough that the calls which look for it do not write there.
        #[inline(never)]
        fn leave_key() -> u64 {
            black_box(&mut [1u8; DEPTH]).as_ptr() as u64
        }
        let (memory, mut seen) = (std::fs::File::open("/proc/self/mem").unwrap(), [0; 32]);
        memory.read_exact_at(&mut seen, leave_key()).unwrap();
        assert_eq!(seen, [1; 32]);
        memory.read_exact_at(&mut seen, without_traces(leave_key)).unwrap();
        assert_eq!(seen, [0; 32]);
    }
}
