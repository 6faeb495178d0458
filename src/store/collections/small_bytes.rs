//! The bytes of a key or a value that was read.

use bytes::Bytes;
use std::ops::Deref;

/// Up to this many bytes are stored inline. `SmallBytes` then takes 40 bytes, no more than it would anyway.
const SHORT_MAX: usize = 38;

/// Immutable bytes. Short ones are copied inline, which is faster than a reference count and an allocation.
#[derive(Clone)]
pub(crate) enum SmallBytes {
    Short { len: u8, bytes: [u8; SHORT_MAX] },
    Long(Bytes),
}

impl SmallBytes {
    /// Concatenates two slices. `second` must be a slice of `page`, so that it can be shared instead of copied.
    #[inline]
    pub fn joined(first: &[u8], second: &[u8], page: &Bytes) -> SmallBytes {
        let len = first.len() + second.len();
        if len <= SHORT_MAX {
            let mut bytes = [0; SHORT_MAX];
            bytes[..first.len()].copy_from_slice(first);
            bytes[first.len()..len].copy_from_slice(second);
            return SmallBytes::Short { len: len as u8, bytes };
        }
        SmallBytes::Long(if first.is_empty() { page.slice_ref(second) } else { [first, second].concat().into() })
    }

    #[inline]
    pub fn copy(bytes: &[u8]) -> SmallBytes {
        SmallBytes::joined(bytes, &[], &Bytes::new())
    }
}

impl Deref for SmallBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            SmallBytes::Short { len, bytes } => &bytes[..usize::from(*len)],
            SmallBytes::Long(bytes) => bytes,
        }
    }
}

impl From<Vec<u8>> for SmallBytes {
    fn from(bytes: Vec<u8>) -> SmallBytes {
        SmallBytes::Long(bytes.into())
    }
}

impl PartialEq for SmallBytes {
    fn eq(&self, other: &SmallBytes) -> bool {
        self[..] == other[..]
    }
}

impl std::fmt::Debug for SmallBytes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self[..].fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_of_any_length_stay_as_they_are() {
        let page = Bytes::from_iter(0..=200);
        for (first, second) in [(0, 0), (0, 38), (0, 39), (20, 18), (20, 19), (50, 100)] {
            let (first, second) = (&[7; 50][..first], &page[9..9 + second]);
            let joined = SmallBytes::joined(first, second, &page);
            assert_eq!(joined[..], [first, second].concat()[..]);
            assert_eq!(matches!(joined, SmallBytes::Short { .. }), joined.len() <= SHORT_MAX);
        }
        assert_eq!(size_of::<SmallBytes>(), 40);
    }
}
