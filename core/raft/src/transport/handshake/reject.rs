//! The reasons for which one peer rejects another, with their wire format and their messages.

use std::fmt;

use bytes::BufMut;
use coracle_store::{Epoch, Incarnation};

use super::hello::PROTOCOL;
use super::restored::{ClusterRelation, LineageRoot, RestoredCluster};
use crate::codec::{Input, Malformed};
use crate::transport::wire::{FrameKind, put_frame};
use crate::types::NodeId;

/// The frame id of a reason that 0.1.7 sends for older builds. The real reason is in the next frame.
pub(crate) const FALLBACK: u64 = 1;

/// Why a peer rejects this node. A rejection lasts until an operator changes something. The `Display` text is written
/// for the rejected node's log, and "it" is the rejecting peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RejectReason {
    /// The peer belongs to another cluster. Its `--initial-cluster` is included, except in the response to a probe.
    ForeignCluster { theirs: u128, initial_members: Option<String> },
    /// A different node listens at the dialed address.
    WrongNode { theirs: NodeId },
    /// The dialling node was removed from the cluster; its id is never accepted again.
    Removed,
    /// Peers have seen entries, or a vote, from this node that its data directory no longer holds.
    RolledBack { seen: u64 },
    /// The peer supports only older protocol versions.
    NewerProtocol { speaks: u16 },
    /// Another process runs as this member at this address. Sent only to nodes that report a process ID.
    DuplicateProcess { at: String },
    /// It belongs to another cluster, which was restored or recovered and may replace ours.
    Restored(Box<RestoredCluster>),
}

impl fmt::Display for RejectReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ForeignCluster { theirs, .. } => {
                write!(f, "it belongs to another cluster cluster={theirs:032x}")
            }
            Self::Restored(it) => write!(f, "it belongs to another cluster, which was restored or recovered cluster={:032x}", it.cluster),
            Self::WrongNode { theirs } => write!(f, "a different node responds at this address node={theirs}"),
            Self::Removed => f.write_str("this node was removed from the cluster; to rejoin as a new member, start it with an empty data directory and --join"),
            Self::RolledBack { seen } => write!(
                f,
                "this data directory is empty, or older than what peers have seen from it: run `coracle cluster replace` with this member's name, then start it with an empty data directory and --join. If all members were restored from copies, use `coracle recover` seen_index={seen}"
            ),
            Self::NewerProtocol { speaks } => {
                write!(f, "it supports only an older peer protocol; upgrade it first speaks={speaks} ours={PROTOCOL}")
            }
            Self::DuplicateProcess { at } => write!(
                f,
                "another process runs as this member at {at}, and this data directory is a copy of that one's; to add a member, start it with an empty data directory and --join"
            ),
        }
    }
}

impl RejectReason {
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        put_frame(out, FrameKind::Reject, 0, |out| self.put_body(out)).expect("a rejection fits in a frame");
    }

    pub(super) fn put_body(&self, out: &mut Vec<u8>) {
        match self {
            Self::ForeignCluster { theirs, initial_members: None } => {
                out.put_u8(1);
                out.put_u128_le(*theirs);
            }
            Self::WrongNode { theirs } => {
                out.put_u8(2);
                out.put_u64_le(*theirs);
            }
            Self::Removed => out.put_u8(3),
            Self::RolledBack { seen } => {
                out.put_u8(4);
                out.put_u64_le(*seen);
            }
            Self::NewerProtocol { speaks } => {
                out.put_u8(5);
                out.put_u16_le(*speaks);
            }
            Self::DuplicateProcess { at } => {
                out.put_u8(6);
                put_text(out, at);
            }
            Self::ForeignCluster { theirs, initial_members: Some(initial_members) } => {
                out.put_u8(7);
                out.put_u128_le(*theirs);
                put_text(out, initial_members);
            }
            Self::Restored(restored) => {
                out.put_u8(8);
                out.put_u128_le(restored.cluster);
                out.put_u128_le(restored.root.cluster);
                put_incarnation(out, restored.root.incarnation);
                out.put_u64_le(restored.epoch.map_or(0, |epoch| epoch.0));
                out.put_u64_le(restored.declared_at.map_or(0, |epoch| epoch.0));
                out.put_u8(restored.relation as u8);
                put_incarnation(out, restored.predecessor_incarnation);
                put_text(out, &restored.initial_cluster);
            }
        }
    }

    pub(crate) fn read(body: &[u8]) -> Result<Self, Malformed> {
        let mut input = Input(body);
        let reject = match input.u8()? {
            1 => Self::ForeignCluster { theirs: input.u128()?, initial_members: None },
            2 => Self::WrongNode { theirs: input.u64()? },
            3 => Self::Removed,
            4 => Self::RolledBack { seen: input.u64()? },
            5 => Self::NewerProtocol { speaks: u16::from_le_bytes([input.u8()?, input.u8()?]) },
            6 => Self::DuplicateProcess { at: text(&mut input)? },
            7 => Self::ForeignCluster { theirs: input.u128()?, initial_members: Some(text(&mut input)?) },
            8 => Self::Restored(Box::new(RestoredCluster {
                cluster: input.u128()?,
                root: LineageRoot { cluster: input.u128()?, incarnation: incarnation(&mut input)? },
                epoch: Some(Epoch(input.u64()?)).filter(|epoch| epoch.0 > 0),
                declared_at: Some(Epoch(input.u64()?)).filter(|epoch| epoch.0 > 0),
                relation: match input.u8()? {
                    0 => ClusterRelation::Unknown,
                    1 => ClusterRelation::Predecessor,
                    2 => ClusterRelation::Replaced,
                    _ => return Err(Malformed("relation of two clusters")),
                },
                predecessor_incarnation: incarnation(&mut input)?,
                initial_cluster: text(&mut input)?,
            })),
            _ => return Err(Malformed("reason to reject")),
        };

        input.end()?;
        Ok(reject)
    }
}

fn put_incarnation(out: &mut Vec<u8>, incarnation: Option<Incarnation>) {
    out.put_u8(u8::from(incarnation.is_some()));
    out.put_u64_le(incarnation.map_or(0, |id| id.0));
}

fn incarnation(input: &mut Input<'_>) -> Result<Option<Incarnation>, Malformed> {
    let is_known = input.u8()? != 0;
    let id = input.u64()?;
    Ok(is_known.then_some(Incarnation(id)))
}

/// The longest text in a rejection, in bytes. The whole frame must fit within the handshake's frame size limit.
const TEXT_MAX: usize = 800;

fn put_text(out: &mut Vec<u8>, text: &str) {
    let text = &text[..text.floor_char_boundary(TEXT_MAX)];
    out.put_u32_le(u32::try_from(text.len()).expect("the text is at most TEXT_MAX bytes"));
    out.put_slice(text.as_bytes());
}

/// Reads a text for display. It comes from an untrusted peer, so control characters are removed.
fn text(input: &mut Input<'_>) -> Result<String, Malformed> {
    let text = String::from_utf8_lossy(input.length_prefixed()?);
    Ok(text.chars().filter(|c| !c.is_control()).collect())
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use proptest::prelude::*;

    use super::*;
    use crate::transport::handshake::hello::FirstFrame;
    use crate::transport::wire::FrameReader;

    proptest! {
        #[test]
        fn rejections_round_trip(n: u128, text in "[ -~]{0,800}") {
            #[allow(clippy::cast_possible_truncation, reason = "any number will do")]
            for reject in [
                RejectReason::ForeignCluster { theirs: n, initial_members: None },
                RejectReason::ForeignCluster { theirs: n, initial_members: Some(text.clone()) },
                RejectReason::WrongNode { theirs: n as u64 },
                RejectReason::Removed,
                RejectReason::RolledBack { seen: n as u64 },
                RejectReason::NewerProtocol { speaks: n as u16 },
                RejectReason::DuplicateProcess { at: text.clone() },
            ] {
                let mut out = Vec::new();
                reject.put(&mut out);
                let frame = FrameReader::new(&out[..]).next().now_or_never().expect("a slice is always ready");
                let FirstFrame::Rejected(found) = FirstFrame::read(&frame.unwrap().unwrap()).unwrap() else { panic!("no reject") };
                prop_assert_eq!(found, reject);
            }
        }

        #[test]
        fn random_rejects_never_panic(body in prop::collection::vec(any::<u8>(), 0..100)) {
            let _ = RejectReason::read(&body);
        }
    }
}
