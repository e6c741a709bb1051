//! Encodes CBOR into memory.

use std::convert::Infallible;

use minicbor::Encode;
use minicbor::encode::Write;

/// The space for the fields after a long value. Without it, they would double the buffer and copy the value again.
const TRAILING_BYTES: usize = 192;

/// Appends to a vector. minicbor's own implementation is not inlined, so it calls `memcpy` even for single bytes.
pub(crate) struct Appender<'a>(pub &'a mut Vec<u8>);

impl Write for Appender<'_> {
    type Error = Infallible;

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        if bytes.len() > TRAILING_BYTES {
            self.0.reserve(bytes.len() + TRAILING_BYTES);
        }
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

/// Appends the encoding of `value` to `out`.
#[expect(clippy::missing_panics_doc, reason = "writing to memory cannot fail")]
pub fn append(value: impl Encode<()>, out: &mut Vec<u8>) {
    minicbor::encode(value, Appender(out)).expect("writing to memory cannot fail");
}

/// Returns the encoding of `value`.
pub fn to_vec(value: impl Encode<()>) -> Vec<u8> {
    let mut bytes = Vec::new();
    append(value, &mut bytes);
    bytes
}
