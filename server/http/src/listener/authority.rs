//! Overwrites invalid `:authority` values in incoming HTTP/2 frames, because the h2 library resets every stream that
//! has one.
//!
//! gRPC clients send whatever they were told to dial: etcd 3.4 sends a URL, etcd 3.5.0 sends `#initially=[…]`, and
//! others send a list. The value is the same for all requests of a connection, so a connection whose first request is
//! valid is not inspected again.
//!
//! The new value occupies the bytes of the old one and is never longer when decoded. The server's HPACK dynamic table
//! (RFC 7541) therefore evicts nothing earlier than the client's, and all indices keep their meaning.

use std::ops::Range;

use httlib_huffman::DecoderSpeed;
use http::uri::Authority;

use crate::message::AUTHORITY_FILLER;

const PREFACE_BYTES: usize = 24;
/// The largest frame that is inspected. A larger one ends its connection anyway.
const FRAME_BYTES: usize = 16 * 1024;
const HEADERS: u8 = 1;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
/// Index of `:authority` in the HPACK static table.
const INDEX: usize = 1;

/// A filter over the incoming bytes of one HTTP/2 connection.
pub struct AuthorityRewriter {
    buffer: Vec<u8>,
    /// How many bytes may be passed on, including bytes that have not arrived yet. `None` means all of them.
    cleared: Option<usize>,
    has_rewritten: bool,
}

impl AuthorityRewriter {
    pub fn new() -> Self {
        Self { buffer: Vec::new(), cleared: Some(PREFACE_BYTES), has_rewritten: false }
    }

    /// Adds the next bytes from the client.
    pub fn put(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
        while let Some(start) = self.cleared
            && let Some((head, rest)) =
                self.buffer.get_mut(start..).and_then(<[u8]>::split_first_chunk_mut::<9>)
        {
            let length = head[..3].iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
            let is_request = head[3] == HEADERS && length <= FRAME_BYTES;
            if is_request {
                let Some(payload) = rest.get_mut(..length) else { return };
                let before = usize::from(head[4] & PADDED != 0) + 5 * usize::from(head[4] & PRIORITY != 0);
                self.has_rewritten |= rewrite_authority(payload, before).is_some();
            }
            self.cleared = (self.has_rewritten || !is_request).then_some(start + 9 + length);
        }
    }

    /// Removes and returns up to `most` bytes that are ready to be passed on.
    pub fn take(&mut self, most: usize) -> std::vec::Drain<'_, u8> {
        let count = self.cleared.unwrap_or(most).min(most).min(self.buffer.len());
        self.cleared = self.cleared.map(|cleared| cleared - count);
        self.buffer.drain(..count)
    }

    /// Whether the filter can be removed from this connection.
    pub fn is_done(&self) -> bool {
        self.cleared.is_none() && self.buffer.is_empty()
    }
}

/// Scans the header block from offset `at`, and overwrites the authority if it is an invalid literal. Returns `Some` if
/// it did.
fn rewrite_authority(block: &mut [u8], at: usize) -> Option<()> {
    let mut fields = HpackReader { block, at };
    let value = loop {
        let (bits, is_literal) = match fields.block.get(fields.at)?.leading_zeros() {
            0 => (7, false),
            1 => (6, true),
            2 => (5, false),
            _ => (4, true),
        };
        let index = fields.number(bits)?;
        if is_literal {
            let name = if index == 0 { Some(fields.string()?) } else { None };
            let value = fields.string()?;
            if index == INDEX
                || name.and_then(|name| fields.text(&name)).is_some_and(|it| it == b":authority")
            {
                break value;
            }
        }
    };

    let text = fields.text(&value)?;
    if Authority::try_from(&text[..]).is_ok() || !(1..=text.len()).contains(&value.bytes.len()) {
        return None;
    }
    block[value.head] &= 0x7f;
    block[value.bytes].fill(AUTHORITY_FILLER);
    Some(())
}

struct HpackReader<'a> {
    block: &'a [u8],
    at: usize,
}

/// The location of a header name or value in the block.
struct HpackLiteral {
    /// Offset of the length byte, whose first bit marks Huffman coding.
    head: usize,
    bytes: Range<usize>,
}

impl HpackReader<'_> {
    fn byte(&mut self) -> Option<usize> {
        self.at += 1;
        self.block.get(self.at - 1).copied().map(usize::from)
    }

    /// Decodes an HPACK integer with a prefix of `bits` bits.
    fn number(&mut self, bits: u32) -> Option<usize> {
        let full = (1 << bits) - 1;
        let mut number = self.byte()? & full;
        if number < full {
            return Some(number);
        }
        for shift in [0, 7, 14] {
            let byte = self.byte()?;
            number += (byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    fn string(&mut self) -> Option<HpackLiteral> {
        let head = self.at;
        let length = self.number(7)?;
        self.at += length;
        (self.at <= self.block.len()).then(|| HpackLiteral { head, bytes: self.at - length..self.at })
    }

    fn text(&self, literal: &HpackLiteral) -> Option<Vec<u8>> {
        let bytes = &self.block[literal.bytes.clone()];
        if self.block[literal.head] < 0x80 {
            return Some(bytes.to_vec());
        }
        let mut text = Vec::new();
        httlib_huffman::decode(bytes, &mut text, DecoderSpeed::FiveBits).ok().map(|()| text)
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        [&length[1..], &[kind, flags, 0, 0, 0, 1], payload].concat()
    }

    fn string(bytes: &[u8], flag: u8) -> Vec<u8> {
        [&[flag | u8::try_from(bytes.len()).unwrap()], bytes].concat()
    }

    fn coded(text: &str) -> Vec<u8> {
        let mut bytes = Vec::new();
        httlib_huffman::encode(text.as_bytes(), &mut bytes).unwrap();
        bytes
    }

    /// Builds two requests, encoded like those of gRPC for Go and for C. Between them is a DATA frame that resembles a
    /// request.
    fn connection(value: &[u8], data: &[u8]) -> Vec<u8> {
        let go = [b"\x3f\xe1\x1f\x83\x86\x44\x02/a\x41", value].concat();
        let c = [b"\x00\0\0\0\0\x10\x40", &string(b":authority", 0)[..], value].concat();
        let data = frame(0, 0, &frame(HEADERS, 0, &[b"\x41", data].concat()));
        [
            vec![b'P'; 24],
            frame(4, 0, &[]),
            frame(HEADERS, 4, &go),
            data,
            frame(HEADERS, PADDED | PRIORITY, &c),
        ]
        .concat()
    }

    fn through(bytes: &[u8], rng: &mut StdRng) -> (Vec<u8>, AuthorityRewriter) {
        let mut rewriter = AuthorityRewriter::new();
        let mut out = Vec::new();
        for piece in bytes.chunks(rng.random_range(1..40)) {
            rewriter.put(piece);
            out.extend(rewriter.take(rng.random_range(1..40)));
        }
        out.extend(rewriter.take(usize::MAX));
        (out, rewriter)
    }

    #[test]
    fn only_invalid_authorities_are_overwritten_for_any_chunking() {
        let rng = &mut StdRng::seed_from_u64(1);
        for _ in 0..200 {
            for text in ["http://127.0.0.1:2379", "#initially=[127.0.0.1:2379;127.0.0.1:22379]", "a:1,b:2"] {
                for (bytes, flag) in [(text.into(), 0), (coded(text), 0x80)] {
                    let old = string(&bytes, flag);
                    let new = string(&vec![AUTHORITY_FILLER; bytes.len()], 0);
                    assert_eq!(through(&connection(&old, &old), rng).0, connection(&new, &old), "{text}");
                }
            }
            for sound in [string(b"etcd:2379", 0), string(&coded("[::1]:2379"), 0x80)] {
                let (out, rewriter) = through(&connection(&sound, &sound), rng);
                assert_eq!(out, connection(&sound, &sound));
                assert!(rewriter.is_done());
            }
        }
    }

    #[test]
    fn corrupt_input_keeps_its_length() {
        let rng = &mut StdRng::seed_from_u64(2);
        let value = string(&coded("http://a:1"), 0x80);
        for _ in 0..20_000 {
            let mut bytes = connection(&value, &value);
            for _ in 0..rng.random_range(1..6) {
                let at = rng.random_range(24..bytes.len());
                bytes[at] = rng.random();
            }
            let (out, rewriter) = through(&bytes, rng);
            assert_eq!(out.len() + rewriter.buffer.len(), bytes.len());
        }
    }
}
