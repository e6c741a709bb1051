//! Large JSON bodies, held in memory without their longest escapes.
//!
//! JSON needs six bytes for a control character (`\u0001`), so a response can be six times the size of the data in it.
//! A packed body holds the character itself, and [`super::PendingResponse`] restores the escape one chunk at a time. No
//! information is lost, because valid JSON contains no raw control character other than tab, line feed and carriage
//! return, and those three are never packed. For the same reason, JSON that was not packed unpacks to itself.
//!
//! The first [`SMALL`] bytes are never packed, so a body of at most that size can be sent as it is.

use std::io;

use bytes::Bytes;

use super::{CHUNK_BYTES, SMALL};

const ESCAPE_BYTES: usize = 6;
const HEX: &[u8; 16] = b"0123456789abcdef";

/// A finished body.
#[derive(Clone)]
pub struct Packed {
    pub bytes: Bytes,
    /// Its length when unpacked.
    pub length: usize,
}

impl Packed {
    /// Whether `bytes` is the JSON itself.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.bytes.len() == self.length
    }

    /// The whole JSON, at its full size.
    #[must_use]
    pub fn unpack(&self) -> Bytes {
        unpack(&self.bytes)
    }
}

/// A buffer that packs the JSON written to it.
pub struct Packer {
    out: Vec<u8>,
    /// Where the bytes that are not packed yet begin.
    pending: usize,
    saved: usize,
}

impl Packer {
    #[must_use]
    pub fn with_capacity(capacity: usize) -> Self {
        Self { out: Vec::with_capacity(capacity), pending: SMALL, saved: 0 }
    }

    /// The buffer to append to. Each call packs what was appended before it.
    #[inline]
    pub fn buffer(&mut self) -> &mut Vec<u8> {
        if self.out.len() >= self.pending + CHUNK_BYTES {
            self.saved += pack(&mut self.out, self.pending);
            self.pending = self.out.len();
        }
        &mut self.out
    }

    #[must_use]
    pub fn finish(mut self) -> Packed {
        Packed { length: self.buffer().len() + self.saved, bytes: self.out.into() }
    }
}

impl io::Write for Packer {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.buffer().extend_from_slice(bytes);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Packs `json[from..]` in place, and returns the number of bytes saved.
pub fn pack(json: &mut Vec<u8>, from: usize) -> usize {
    let Some(tail) = json.get_mut(from.max(SMALL)..).filter(|tail| tail.contains(&b'\\')) else { return 0 };
    let mut read = 0;
    let mut written = 0;
    while read < tail.len() {
        let (byte, length) = control(&tail[read..]).map_or((tail[read], 1), |byte| (byte, ESCAPE_BYTES));
        tail[written] = byte;
        read += length;
        written += 1;
    }
    json.truncate(json.len() - (read - written));
    read - written
}

/// The character whose escape `json` starts with, if that is one to pack.
#[inline]
fn control(json: &[u8]) -> Option<u8> {
    let [b'\\', b'u', b'0', b'0', high @ (b'0' | b'1'), low, ..] = *json else { return None };
    let low = match low {
        b'0'..=b'9' => low - b'0',
        b'a'..=b'f' => low - b'a' + 10,
        _ => return None,
    };
    Some(((high - b'0') << 4) | low).filter(|byte| is_packed(*byte))
}

#[inline]
fn is_packed(byte: u8) -> bool {
    byte < 0x20 && !matches!(byte, b'\t' | b'\n' | b'\r')
}

/// Unpacks a prefix of `packed` that gives at most [`SMALL`] bytes. Also returns the length of that prefix.
pub(super) fn unpack_prefix(packed: &[u8]) -> (Bytes, usize) {
    // Unlike `any`, a fold is vectorized.
    if !packed.iter().fold(false, |found, byte| found | is_packed(*byte)) {
        return (Bytes::copy_from_slice(packed), packed.len());
    }
    let length = packed.len().min(SMALL / ESCAPE_BYTES);
    (unpack(&packed[..length]), length)
}

fn unpack(packed: &[u8]) -> Bytes {
    let mut json = Vec::with_capacity(packed.len());
    for &byte in packed {
        if is_packed(byte) {
            json.extend_from_slice(&[
                b'\\',
                b'u',
                b'0',
                b'0',
                b'0' + (byte >> 4),
                HEX[usize::from(byte & 15)],
            ]);
        } else {
            json.push(byte);
        }
    }
    json.into()
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::super::tests::budget;
    use super::*;

    #[test]
    fn packed_json_is_sent_unchanged_wherever_the_writes_end() {
        let text = concat!(r#"["\u0000\u001f\u0009\u000a\u001F\u0020\\u0001\u0001\u0001\u0001","#, "\t1]\n");
        let json = text.repeat(5_000).into_bytes();
        for size in [1, 7, 4_099, json.len()] {
            let mut writer = Packer::with_capacity(0);
            json.chunks(size).for_each(|chunk| writer.write_all(chunk).unwrap());
            let packed = writer.finish();
            assert_eq!(packed.length, json.len());
            assert!(packed.bytes.len() < json.len() * 3 / 4, "{size}");
            let mut rest = budget(0).keep_packed(packed.bytes, None);
            let mut sent = Vec::new();
            while let Some(piece) = rest.next_chunk() {
                let piece = piece.unwrap();
                assert!(piece.len() <= SMALL);
                sent.extend(piece);
            }
            assert!(sent == json, "{size}");
        }
    }
}
