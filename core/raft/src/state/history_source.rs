//! Encodes archived changes for a peer that lacks them.
//!
//! A very large change is sent in parts. Its encoding is kept between the requests for them, so that it is read once.

use std::sync::Arc;
use std::time::Duration;

use coracle_store::checkpoint::chunk::encode_changes;
use coracle_store::{Change, Revision};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::inner::NodeInner;
use crate::messages::history::{ChangesPart, RevisionRange};
use crate::runtime;

/// The size of the changes in one response, unless a single change is larger. Writes share the connection.
const RESPONSE_BYTES: usize = 256 << 10;
/// A larger encoding is sent in parts.
const PART_BYTES: usize = 16 << 20;
/// How long an encoding is kept after its last use. It outlasts a peer's timeout and retry.
const KEEP_FOR: Duration = Duration::from_secs(15);

/// The last encoding that needed several parts.
#[derive(Default)]
pub struct HistorySource(Mutex<Option<Encoding>>);

struct Encoding {
    range: RevisionRange,
    bytes: Vec<u8>,
    checksum: u32,
    used_at: Instant,
}

impl NodeInner {
    /// Encodes the newest changes of `range`, and returns the part from `offset`. `None` if this node lacks the last
    /// change of the range.
    pub async fn encoded_changes(self: &Arc<Self>, range: RevisionRange, offset: u64) -> Option<ChangesPart> {
        if range.after >= range.upto || range.upto > self.shared.read().store.tail_start() {
            return None;
        }
        let node = self.clone();
        // The task outlives a request that times out, so that the peer's next attempt finds the result.
        let task = runtime::spawn(async move {
            let read = node.shared.archive.whole_changes(range.after, range.upto, RESPONSE_BYTES);
            node.history_source.part(range, offset, async { read.await.ok() }).await
        });
        task.await.ok()?
    }
}

impl HistorySource {
    /// Frees an encoding that no peer asks for any more.
    pub fn expire(&self, now: Instant) {
        if let Ok(mut kept) = self.0.try_lock() {
            kept.take_if(|encoding| now >= encoding.used_at + KEEP_FOR);
        }
    }

    /// `read` returns the newest changes of `range`, newest first. It runs only if their encoding is not kept.
    async fn part(
        &self,
        range: RevisionRange,
        offset: u64,
        read: impl Future<Output = Option<Vec<Arc<Change>>>>,
    ) -> Option<ChangesPart> {
        let mut kept = self.0.lock().await;
        let encoding = match kept.take_if(|it| it.range.upto == range.upto && it.range.after >= range.after) {
            Some(encoding) => encoding,
            None => Encoding::of(read.await?).await?,
        };
        let rest = encoding.bytes.get(usize::try_from(offset).ok()?..)?;
        let bytes = rest[..rest.len().min(PART_BYTES)].to_vec().into();
        let part = ChangesPart { bytes, total: encoding.bytes.len() as u64, checksum: encoding.checksum };
        if encoding.bytes.len() > PART_BYTES {
            *kept = Some(Encoding { used_at: Instant::now(), ..encoding });
        }
        Some(part)
    }
}

impl Encoding {
    async fn of(mut changes: Vec<Arc<Change>>) -> Option<Self> {
        changes.reverse();
        let after = Revision(changes.first()?.revision.0 - 1);
        let range = RevisionRange { after, upto: changes.last()?.revision };
        let encode = move || {
            let mut bytes = Vec::new();
            encode_changes(&changes, &mut bytes);
            (crc32c::crc32c(&bytes), bytes)
        };
        let (checksum, bytes) = runtime::spawn_blocking(encode).await.ok()?;
        Some(Self { range, bytes, checksum, used_at: Instant::now() })
    }
}

#[cfg(test)]
mod tests {
    use coracle_store::checkpoint::chunk::decode_changes;
    use coracle_store::command::{Attach, Precondition, Put};
    use coracle_store::program::NoProgram;
    use coracle_store::{
        Action, Command, ContentType, FeatureLevel, Key, Operation, Principal, ResourceType, Store, Timestamp,
    };

    use super::*;

    /// Returns the change at revision 1, with its event repeated until it needs two parts.
    fn large_change() -> Arc<Change> {
        let mut store = Store::new(Box::new(NoProgram), FeatureLevel::NEWEST);
        let action = Action::One(Operation::Put(Put {
            key: Key::new(ResourceType::KV, b"k"),
            value: vec![1; 1 << 20].into(),
            content_type: ContentType::Text,
            attach: Attach::None,
            precondition: Precondition::None,
            return_previous: false,
            deadline: None,
            keeps_value: None,
        }));
        let command =
            Command { principal: Principal("test".into()), idempotency: None, guards: Vec::new(), action };
        store.apply(Timestamp(1), &command.encode());
        let change = store.change(Revision(1)).unwrap();
        let events = std::iter::repeat_n(change.events[0].clone(), 17).collect();
        Arc::new(Change::new(change.revision, change.time, events, None))
    }

    #[tokio::test]
    async fn a_large_change_is_read_once_for_all_parts_and_then_freed() {
        let source = HistorySource::default();
        let change = large_change();
        let range = RevisionRange { after: Revision(0), upto: Revision(1) };
        let first = source.part(range, 0, async { Some(vec![change.clone()]) }).await.unwrap();
        let unread = || async { None };
        let other = RevisionRange { upto: Revision(2), ..range };
        assert_eq!(source.part(other, 0, unread()).await, None);
        source.expire(Instant::now());
        let second = source.part(range, first.bytes.len() as u64, unread()).await.unwrap();
        let whole = [&first.bytes[..], &second.bytes[..]].concat();
        assert_eq!((whole.len() as u64, crc32c::crc32c(&whole)), (second.total, second.checksum));
        assert!(decode_changes(&whole).unwrap() == [Change::clone(&change)]);

        source.expire(Instant::now() + KEEP_FOR);
        assert_eq!(source.part(range, 0, unread()).await, None);
    }
}
