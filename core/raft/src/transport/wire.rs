//! Reads and writes the frames of the peer protocol.
//!
//! A frame is a length (`u32`, counting what follows), a kind (`u8`), a request ID (`u64`) and a body. Integers are
//! little-endian.

use std::io;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, ReadHalf, WriteHalf};

use super::counters::{ConnectionCounters, CountedIo};
use crate::runtime::Connection;

/// The size limit for kind, ID and body together. It exceeds the largest batch of log entries and the largest command.
pub const FRAME_MAX: usize = 64 << 20;

/// The size limit for frames before the handshake is complete.
pub const HANDSHAKE_FRAME_MAX: usize = 1 << 10;

/// The bytes of kind and ID.
const OVERHEAD: usize = 9;
const PREFIX: usize = 4;
const READ_BUFFER: usize = 64 << 10;

/// The type of a frame's body. Codes are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FrameKind {
    Hello,
    Reject,
    /// Asks for a new hello, because the last one may be outdated.
    RepeatHello,
    Ping,
    Pong,
    Append,
    /// An append without entries that only carries the commit index. It has no response.
    Commit,
    Vote,
    PreVote,
    Transfer,
    Forward,
    SnapshotBegin,
    SnapshotChunk,
    SnapshotEnd,
    /// The response to the request with the same ID.
    Reply,
    /// The request with the same ID failed. The body is the reason, as text.
    Failed,
    /// Sent instead of a hello, by a node that is not a member yet.
    Join,
    /// Sent instead of a hello, to ask what the data directory holds.
    Inquiry,
}

const KINDS: [(u8, FrameKind); 18] = [
    (1, FrameKind::Hello),
    (2, FrameKind::Reject),
    (3, FrameKind::RepeatHello),
    (4, FrameKind::Ping),
    (5, FrameKind::Pong),
    (16, FrameKind::Append),
    (24, FrameKind::Commit),
    (17, FrameKind::Vote),
    (18, FrameKind::PreVote),
    (19, FrameKind::Transfer),
    (20, FrameKind::Forward),
    (21, FrameKind::SnapshotBegin),
    (22, FrameKind::SnapshotChunk),
    (23, FrameKind::SnapshotEnd),
    (32, FrameKind::Reply),
    (33, FrameKind::Failed),
    (6, FrameKind::Join),
    (7, FrameKind::Inquiry),
];

impl FrameKind {
    const fn code(self) -> u8 {
        KINDS[self as usize].0
    }

    fn from_code(code: u8) -> Option<Self> {
        KINDS.iter().find(|(c, _)| *c == code).map(|(_, kind)| *kind)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerFrame {
    pub kind: FrameKind,
    pub id: u64,
    pub body: Bytes,
}

/// The frame would exceed [`FRAME_MAX`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooLarge;

/// Appends a frame whose body `encode` writes. On error, nothing is appended.
pub fn put_frame(
    out: &mut Vec<u8>,
    kind: FrameKind,
    id: u64,
    encode: impl FnOnce(&mut Vec<u8>),
) -> Result<(), TooLarge> {
    let start = out.len();
    out.put_u32_le(0);
    out.put_u8(kind.code());
    out.put_u64_le(id);
    encode(out);

    let length = out.len() - start - PREFIX;
    if length > FRAME_MAX {
        out.truncate(start);
        return Err(TooLarge);
    }
    let length = u32::try_from(length).expect("below the cap");
    out[start..start + PREFIX].copy_from_slice(&length.to_le_bytes());
    Ok(())
}

/// Keeps only the frames whose ID `keep` accepts. Used to drop queued requests that must no longer be sent.
pub fn retain_frames(out: &mut Vec<u8>, mut keep: impl FnMut(u64) -> bool) {
    let mut read = 0;
    let mut written = 0;
    while read < out.len() {
        let prefix: [u8; PREFIX] = out[read..read + PREFIX].try_into().expect("own frames are whole");
        let id: [u8; 8] = out[read + PREFIX + 1..][..8].try_into().expect("own frames are whole");
        let end = read + PREFIX + u32::from_le_bytes(prefix) as usize;
        if keep(u64::from_le_bytes(id)) {
            out.copy_within(read..end, written);
            written += end - read;
        }
        read = end;
    }
    out.truncate(written);
}

/// The read half of a connection after the handshake. [`Writer`] is the other half.
pub type Reader = FrameReader<CountedIo<ReadHalf<Connection>>>;
pub type Writer = CountedIo<WriteHalf<Connection>>;

impl FrameReader<Connection> {
    /// Splits the connection into halves that can be used concurrently and that count their bytes.
    pub fn split(self, counters: &Arc<ConnectionCounters>) -> (Reader, Writer) {
        let Self { inner, buffer, partial, max } = self;
        let (inner, writer) = tokio::io::split(inner);
        let inner = CountedIo::new(inner, counters.clone());
        (FrameReader { inner, buffer, partial, max }, CountedIo::new(writer, counters.clone()))
    }
}

fn invalid(reason: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.into())
}

/// Reads frames. Each body has its own allocation of exactly its size, so a retained slice keeps no other data alive.
pub struct FrameReader<R> {
    inner: R,
    buffer: BytesMut,
    /// The body of a frame larger than the buffer, and its full size.
    partial: Option<(BytesMut, usize)>,
    max: usize,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    /// Creates a reader that accepts only small frames until [`allow_large_frames`](Self::allow_large_frames).
    pub fn new(inner: R) -> Self {
        Self { inner, buffer: BytesMut::new(), partial: None, max: HANDSHAKE_FRAME_MAX }
    }

    /// Raises the frame size limit. Called once the handshake is complete.
    pub fn allow_large_frames(&mut self) {
        self.max = FRAME_MAX;
    }

    pub fn get_mut(&mut self) -> &mut R {
        &mut self.inner
    }

    /// Returns the number of bytes that have arrived and are not part of a returned frame yet.
    pub fn buffered_bytes(&self) -> usize {
        self.buffer.len() + self.partial.as_ref().map_or(0, |(partial, _)| partial.len())
    }

    /// Reads the next frame. Returns `None` if the peer closed the connection between frames. Cancel-safe.
    pub async fn next(&mut self) -> io::Result<Option<PeerFrame>> {
        loop {
            if let Some((partial, size)) = &mut self.partial {
                while partial.len() < *size {
                    let missing = *size - partial.len();
                    let read = self.inner.read_buf(&mut (&mut *partial).limit(missing)).await?;
                    if read == 0 {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                }
                let (partial, _) = self.partial.take().expect("checked");
                return frame(partial.freeze()).map(Some);
            }

            if let Some(frame) = self.buffered()? {
                return Ok(Some(frame));
            }
            if self.partial.is_some() {
                continue;
            }

            self.buffer.reserve(READ_BUFFER);
            let read = self.inner.read_buf(&mut self.buffer).await?;
            if read == 0 {
                return if self.buffer.is_empty() {
                    Ok(None)
                } else {
                    Err(io::ErrorKind::UnexpectedEof.into())
                };
            }
        }
    }

    /// Takes a frame that is completely in the buffer. Moves the beginning of a large one to `partial`.
    fn buffered(&mut self) -> io::Result<Option<PeerFrame>> {
        let Some(prefix) = self.buffer.first_chunk::<PREFIX>() else { return Ok(None) };
        let size = u32::from_le_bytes(*prefix) as usize;
        if size > self.max {
            return Err(invalid(describe_oversized_frame(*prefix, size)));
        }
        if size < OVERHEAD {
            return Err(invalid("frame shorter than its header"));
        }

        let present = self.buffer.len() - PREFIX;
        if present >= size {
            let body = Bytes::copy_from_slice(&self.buffer[PREFIX..PREFIX + size]);
            self.buffer.advance(PREFIX + size);
            return frame(body).map(Some);
        }

        if size > READ_BUFFER {
            let mut partial = BytesMut::with_capacity(size);
            partial.extend_from_slice(&self.buffer[PREFIX..]);
            self.buffer.clear();
            self.partial = Some((partial, size));
        }
        Ok(None)
    }
}

/// Explains an oversized length prefix, which usually means that the other side uses another protocol.
fn describe_oversized_frame(prefix: [u8; PREFIX], size: usize) -> String {
    match &prefix {
        // A TLS alert or handshake record.
        [0x15 | 0x16, 0x03, ..] => "the other side speaks TLS and this one does not".into(),
        b"HTTP" => {
            "the other side responds with HTTP: this is a client port, not the port of --peer-listen".into()
        }
        _ => format!("frame too large bytes={size}"),
    }
}

fn frame(mut bytes: Bytes) -> io::Result<PeerFrame> {
    let code = bytes.get_u8();
    let kind = FrameKind::from_code(code).ok_or_else(|| invalid(format!("unknown frame kind={code}")))?;
    let id = bytes.get_u64_le();
    Ok(PeerFrame { kind, id, body: bytes })
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use proptest::prelude::*;

    use super::*;

    fn read_all(bytes: &[u8], trusted: bool) -> (Vec<PeerFrame>, io::Result<()>) {
        let mut reader = FrameReader::new(bytes);
        if trusted {
            reader.allow_large_frames();
        }
        let mut frames = Vec::new();
        let all = async {
            while let Some(frame) = reader.next().await? {
                frames.push(frame);
            }
            Ok(())
        };
        let end = all.now_or_never().expect("a slice is always ready");
        (frames, end)
    }

    #[test]
    fn kinds_are_in_the_order_of_their_table() {
        for (code, kind) in KINDS {
            assert_eq!((kind.code(), FrameKind::from_code(code)), (code, Some(kind)));
        }
    }

    #[test]
    fn frame_encoding_matches_golden_bytes() {
        let mut out = Vec::new();
        put_frame(&mut out, FrameKind::Forward, 0x0102, |out| out.extend_from_slice(b"hi")).unwrap();
        assert_eq!(out, [11, 0, 0, 0, 20, 2, 1, 0, 0, 0, 0, 0, 0, b'h', b'i']);
    }

    #[test]
    fn lengths_are_checked_before_allocating() {
        let (_, end) = read_all(&[0xff; 64], true);
        assert_eq!(end.unwrap_err().to_string(), "frame too large bytes=4294967295");
        let (_, end) = read_all(&[0x16, 0x03, 0x01, 0x02, 0x00], false);
        assert_eq!(end.unwrap_err().to_string(), "the other side speaks TLS and this one does not");
        let (_, end) = read_all(&[8, 0, 0, 0, 1, 1, 1, 1, 1, 1, 1, 1], true);
        assert_eq!(end.unwrap_err().to_string(), "frame shorter than its header");
        let mut out = Vec::new();
        put_frame(&mut out, FrameKind::Hello, 0, |out| out.resize(out.len() + HANDSHAKE_FRAME_MAX, 0))
            .unwrap();
        let (_, end) = read_all(&out, false);
        assert!(end.unwrap_err().to_string().starts_with("frame too large"));
    }

    #[test]
    fn a_body_above_the_cap_is_not_written() {
        let mut out = vec![7];
        let result = put_frame(&mut out, FrameKind::Reply, 1, |out| out.resize(FRAME_MAX + 10, 0));
        assert_eq!((result, out), (Err(TooLarge), vec![7]));
    }

    fn bodies() -> impl Strategy<Value = Vec<(u64, Vec<u8>)>> {
        let body = prop_oneof![
            4 => prop::collection::vec(any::<u8>(), 0..200),
            1 => (60_000_usize..150_000, any::<u8>()).prop_map(|(n, b)| vec![b; n]),
        ];
        prop::collection::vec((any::<u64>(), body), 0..6)
    }

    proptest! {
        #[test]
        fn frames_round_trip(bodies in bodies()) {
            let mut out = Vec::new();
            for (id, body) in &bodies {
                put_frame(&mut out, FrameKind::Reply, *id, |out| out.extend_from_slice(body)).unwrap();
            }
            let (frames, end) = read_all(&out, true);
            prop_assert!(end.is_ok());
            let found: Vec<_> = frames.into_iter().map(|f| (f.id, f.body.to_vec())).collect();
            prop_assert_eq!(found, bodies);
        }

        #[test]
        fn truncated_stream_is_an_error_or_a_clean_end(bodies in bodies(), cut in any::<prop::sample::Index>()) {
            let mut out = Vec::new();
            let mut ends = vec![0];
            for (id, body) in &bodies {
                put_frame(&mut out, FrameKind::Reply, *id, |out| out.extend_from_slice(body)).unwrap();
                ends.push(out.len());
            }
            let cut = cut.index(out.len() + 1);
            let (frames, end) = read_all(&out[..cut], true);
            prop_assert_eq!(end.is_ok(), ends.contains(&cut));
            prop_assert_eq!(frames.len(), ends.iter().filter(|end| **end != 0 && **end <= cut).count());
        }

        #[test]
        fn random_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..400), trusted: bool) {
            let _ = read_all(&bytes, trusted);
        }

        #[test]
        fn retained_frames_stay_whole(bodies in bodies(), odd: bool) {
            let mut out = Vec::new();
            for (n, (_, body)) in bodies.iter().enumerate() {
                put_frame(&mut out, FrameKind::Reply, n as u64, |out| out.extend_from_slice(body)).unwrap();
            }
            retain_frames(&mut out, |id| (id % 2 == 1) == odd);
            let found: Vec<_> = read_all(&out, true).0.into_iter().map(|f| f.body.to_vec()).collect();
            let expected: Vec<_> = bodies.iter().enumerate().filter(|(n, _)| (n % 2 == 1) == odd).map(|(_, b)| b.1.clone()).collect();
            prop_assert_eq!(found, expected);
        }
    }
}
