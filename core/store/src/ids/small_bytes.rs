//! Stores the bytes of a key inline if they are short, and in a shared allocation otherwise.

use std::cmp::Ordering;
use std::sync::Arc;

/// The maximum number of inline bytes: what fits into four words together with the length.
pub(crate) const INLINE_BYTES: usize = 30;
/// Up to this many bytes are joined without a temporary allocation.
const STACK_BYTES: usize = 128;

#[derive(Clone)]
pub(crate) enum SmallBytes {
    /// The length, and the bytes padded with zeros.
    Inline(u8, [u8; INLINE_BYTES]),
    Shared(Arc<[u8]>),
}

impl SmallBytes {
    pub fn new(bytes: &[u8]) -> Self {
        if bytes.len() > INLINE_BYTES {
            return Self::Shared(bytes.into());
        }
        let mut stored = [0; INLINE_BYTES];
        stored[..bytes.len()].copy_from_slice(bytes);
        Self::Inline(bytes.len().to_le_bytes()[0], stored)
    }

    /// Returns these bytes followed by all parts of `rest`.
    pub fn joined(&self, rest: &[&[u8]]) -> Self {
        let length = rest.iter().fold(self.as_bytes().len(), |length, part| length + part.len());
        match self {
            Self::Inline(filled, bytes) if length <= INLINE_BYTES => {
                let mut bytes = *bytes;
                copy_parts(rest, &mut bytes[usize::from(*filled)..]);
                Self::Inline(length.to_le_bytes()[0], bytes)
            }
            _ if length <= STACK_BYTES => {
                let mut bytes = [0; STACK_BYTES];
                let (start, end) = bytes.split_at_mut(self.as_bytes().len());
                start.copy_from_slice(self.as_bytes());
                copy_parts(rest, end);
                Self::Shared(bytes[..length].into())
            }
            _ => Self::Shared([&[self.as_bytes()], rest].concat().concat().into()),
        }
    }

    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Inline(length, bytes) => &bytes[..usize::from(*length)],
            Self::Shared(bytes) => bytes,
        }
    }

    /// Returns the bytes for modification in place. Shared bytes are copied first.
    pub fn make_mut(&mut self) -> &mut [u8] {
        match self {
            Self::Inline(length, bytes) => &mut bytes[..usize::from(*length)],
            Self::Shared(bytes) => Arc::make_mut(bytes),
        }
    }
}

impl PartialEq for SmallBytes {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Inline(length, bytes), Self::Inline(other_length, other)) => {
                length == other_length && bytes == other
            }
            _ => self.as_bytes() == other.as_bytes(),
        }
    }
}

impl Eq for SmallBytes {}

impl PartialOrd for SmallBytes {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for SmallBytes {
    /// Compares bytewise. Two inline values are compared without a call to `memcmp`.
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            // If one is a prefix of the other, the longer has a nonzero byte in the other's padding, or only the
            // lengths differ.
            (Self::Inline(length, bytes), Self::Inline(other_length, other)) => {
                for at in [0, 8, 16, INLINE_BYTES - 8] {
                    let ours = number(bytes, at);
                    let theirs = number(other, at);
                    if ours != theirs {
                        return ours.cmp(&theirs);
                    }
                }
                length.cmp(other_length)
            }
            _ => self.as_bytes().cmp(other.as_bytes()),
        }
    }
}

/// Copies the parts to the start of `out`, one after the other.
fn copy_parts(parts: &[&[u8]], out: &mut [u8]) {
    let mut filled = 0;
    for part in parts.iter().filter(|part| !part.is_empty()) {
        out[filled..filled + part.len()].copy_from_slice(part);
        filled += part.len();
    }
}

/// Reads eight bytes as an integer that sorts in the same order.
#[inline]
fn number(bytes: &[u8; INLINE_BYTES], at: usize) -> u64 {
    bytes[at..].first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}
