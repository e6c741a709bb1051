//! Serializes delivered messages, including all items of a batch or broadcast.
//!
//! A generation can be as large as the quota. Its items are therefore decoded only while they are written, and a large
//! response is sent as its client reads it.

use std::collections::VecDeque;

use bytes::Bytes;
use coracle_api::ValueEncoding;
use coracle_api::queue::ReceivedBatch;
use coracle_app::request::body_budget::Packer;
use coracle_app::resources::queue::{QueueReceived, ReleasedGeneration};
use coracle_recipes::queue::{MAX_RECEIVE_BYTES, MessageHandle};
use coracle_store::Revision;

use super::body;
use crate::response::json;
use crate::response::reply::Reply;

/// A chunk of a response ends with the item that brings it to this size.
const CHUNK_BYTES: usize = 32 * 1024;
/// The usual size of a delivered message's JSON without its value.
const MESSAGE_BYTES: usize = 320;
/// How a serialized [`ReceivedBatch`] without messages starts.
const NO_ITEMS: &[u8] = br#"{"items":[]"#;

/// JSON text in which the items of generations are not written out yet. As an iterator, it yields the text in chunks.
pub struct DeferredJson {
    pieces: VecDeque<Piece>,
    encoding: ValueEncoding,
}

#[allow(clippy::large_enum_variant, reason = "nearly all pieces are items")]
enum Piece {
    Text(Vec<u8>),
    /// An item, and whether a comma precedes it.
    Item {
        handle: MessageHandle,
        is_first: bool,
    },
}

impl DeferredJson {
    fn new() -> Self {
        Self { pieces: VecDeque::new(), encoding: ValueEncoding::current() }
    }

    /// Returns the list of delivered messages. With `is_once`, they were acknowledged on delivery and need no receipts.
    pub fn deliveries(mut received: QueueReceived, is_once: bool) -> Self {
        let mut batches = std::mem::take(&mut received.batches);
        let mut list = Self::new();
        let values = received.delivered.messages.iter().map(|it| it.value.len() * 4 / 3 + MESSAGE_BYTES);
        let mut text = Vec::with_capacity(values.sum());
        text.push(b'[');

        for (index, (id, mut message)) in body::deliveries(&received).enumerate() {
            if index > 0 {
                text.push(b',');
            }
            message.message.receipt.take_if(|_| is_once);
            json::to_json(&mut text, &message);

            if let Some(items) = batches.remove(&id) {
                // Reopen the message's object.
                text.pop();
                json::field(&mut text, "items");
                list.pieces.push_back(Piece::Text(std::mem::replace(&mut text, b"}".to_vec())));
                list.push_items(items);
            }
        }

        text.push(b']');
        list.pieces.push_back(Piece::Text(text));
        list
    }

    /// Returns the value of a batch message, which is a JSON object, with `items` as a further field.
    pub fn summary_with_items(summary: &[u8], items: Vec<MessageHandle>) -> Self {
        let mut text = summary.strip_suffix(b"}").unwrap_or(summary).to_vec();
        json::field(&mut text, "items");

        let mut object = Self::new();
        object.pieces.push_back(Piece::Text(text));
        object.push_items(items);
        object.pieces.push_back(Piece::Text(b"}".to_vec()));
        object
    }

    fn push_items(&mut self, items: Vec<MessageHandle>) {
        self.pieces.push_back(Piece::Text(b"[".to_vec()));
        let pieces =
            items.into_iter().enumerate().map(|(index, handle)| Piece::Item { handle, is_first: index == 0 });
        self.pieces.extend(pieces);
        self.pieces.push_back(Piece::Text(b"]".to_vec()));
    }

    /// Builds the response that has this list as its `items`, and the other fields of `rest`.
    pub fn into_reply(mut self, rest: &ReceivedBatch) -> Reply<ReceivedBatch> {
        let mut fields = Vec::new();
        json::to_json(&mut fields, rest);
        debug_assert!(fields.starts_with(NO_ITEMS), "`items` is the first field, and empty");
        self.pieces.push_front(Piece::Text(br#"{"items":"#.to_vec()));
        self.pieces.push_back(Piece::Text(fields.split_off(NO_ITEMS.len())));

        let revision = Revision(rest.revision);
        if self.item_bytes() > MAX_RECEIVE_BYTES {
            return Reply::hand_chunked(revision, self);
        }

        let texts =
            self.pieces.iter().map(|piece| if let Piece::Text(text) = piece { text.len() } else { 0 });
        let mut whole = Packer::with_capacity(texts.sum());
        for piece in self.pieces {
            piece.write(whole.buffer());
        }
        Reply::hand_packed(revision, whole.finish())
    }

    /// Appends the whole text.
    pub fn write(self, out: &mut Vec<u8>) {
        for piece in self.pieces {
            piece.write(out);
        }
    }

    fn item_bytes(&self) -> usize {
        let bytes = |piece: &Piece| match piece {
            Piece::Text(_) => 0,
            Piece::Item { handle, .. } => handle.stored_size(),
        };
        self.pieces.iter().map(bytes).sum()
    }
}

impl Iterator for DeferredJson {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let mut chunk = Vec::new();
        while chunk.len() < CHUNK_BYTES
            && let Some(piece) = self.pieces.pop_front()
        {
            self.encoding.scope(|| piece.write(&mut chunk));
        }
        (!chunk.is_empty()).then(|| chunk.into())
    }
}

impl Piece {
    fn write(self, out: &mut Vec<u8>) {
        match self {
            Self::Text(text) => out.extend_from_slice(&text),
            Self::Item { handle, is_first } => {
                if !is_first {
                    out.push(b',');
                }
                json::to_json(out, &body::item(&handle.read()));
            }
        }
    }
}

/// Builds the response for a broadcast generation. It has no items if none was found.
pub fn broadcast(found: Option<ReleasedGeneration>, revision: Revision) -> Reply<ReceivedBatch> {
    let mut rest = ReceivedBatch::default();
    rest.revision = revision.0;
    rest.generation = found.as_ref().map(|generation| generation.number);

    let mut items = DeferredJson::new();
    items.push_items(found.map_or_default(|generation| generation.items));
    items.into_reply(&rest)
}
