//! The hello message, which both peers send first on every connection.

use std::io;

use bytes::BufMut;
use coracle_store::Epoch;

use super::reject::RejectReason;
use crate::codec::{self, Input, Malformed};
use crate::transport::wire::{FrameKind, PeerFrame, put_frame};
use crate::types::{NodeId, Vote};

/// The newest peer protocol version that this build supports. A peer may use an older one, but never a newer one:
/// the newer side adapts. Version 2 keeps out builds that predate feature levels. Version 3 adds the epoch to the hello, and
/// only a restored cluster uses it.
pub const PROTOCOL: u16 = 3;
const WITHOUT_EPOCH: u16 = 2;
const WITH_EPOCH: u16 = 3;

/// Returns the protocol version for a node with this epoch.
#[must_use]
pub fn version(epoch: Option<Epoch>) -> u16 {
    if epoch.is_some() { WITH_EPOCH } else { WITHOUT_EPOCH }
}

/// First bytes of every connection.
const MAGIC: [u8; 8] = *b"coraclep";

/// The purpose of a connection. A node opens one of each class to every peer, on demand.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ConnectionClass {
    /// Log entries, pipelined.
    Append,
    /// Heartbeats, votes and leadership transfers, which must never queue behind bulk data.
    Control,
    /// Requests that a node forwards to the leader, and queries between members.
    Forward,
    /// One snapshot, then closed.
    Snapshot,
}

impl ConnectionClass {
    /// The classes that keep a connection open.
    pub(crate) const PERSISTENT: [Self; 3] = [Self::Append, Self::Control, Self::Forward];

    fn code(self) -> u8 {
        match self {
            Self::Append => 1,
            Self::Control => 2,
            Self::Forward => 3,
            Self::Snapshot => 4,
        }
    }

    fn from_code(code: u8) -> Result<Self, Malformed> {
        match code {
            1 => Ok(Self::Append),
            2 => Ok(Self::Control),
            3 => Ok(Self::Forward),
            4 => Ok(Self::Snapshot),
            _ => Err(Malformed("connection class")),
        }
    }
}

/// The current values with which this node fills in a [`Hello`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LocalInfo {
    /// The protocol version that it currently uses.
    pub version: u16,
    pub cluster: u128,
    pub id: NodeId,
    /// Index of the last entry that is durable in its log; 0 if the log is empty.
    pub last_log: u64,
    /// The durable vote.
    pub vote: Vote,
    /// A random ID of this process, never 0.
    pub process: u64,
    /// The epoch of a restored cluster, once it has begun. Two restores with the same arguments differ only in this.
    pub epoch: Option<Epoch>,
}

/// The message with which a node identifies itself on a new connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hello {
    /// The sender's protocol version. The connection uses the lower of the two.
    pub version: u16,
    pub cluster: u128,
    pub from: NodeId,
    /// The node that the sender expects to reach.
    pub to: NodeId,
    pub class: ConnectionClass,
    /// Index of the last durable entry of the sender; 0 if its log is empty.
    pub last_log: u64,
    pub vote: Vote,
    /// The sender's process ID. 0 means a probe that only checks which process is listening.
    pub process: u64,
    /// See [`LocalInfo::epoch`].
    pub epoch: Option<Epoch>,
}

impl Hello {
    pub(crate) fn new(greeting: LocalInfo, to: NodeId, class: ConnectionClass) -> Self {
        let LocalInfo { version, cluster, id, last_log, vote, process, epoch } = greeting;
        Self { version, cluster, from: id, to, class, last_log, vote, process, epoch }
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        let put = |out: &mut Vec<u8>| {
            out.put_slice(&MAGIC);
            out.put_u16_le(self.version);
            out.put_u128_le(self.cluster);
            out.put_u64_le(self.from);
            out.put_u64_le(self.to);
            out.put_u8(self.class.code());
            out.put_u64_le(self.last_log);
            codec::put_vote(out, &self.vote);
            if self.version >= WITH_EPOCH {
                out.put_u64_le(self.epoch.map_or(0, |epoch| epoch.0));
            }
        };
        put_frame(out, FrameKind::Hello, self.process, put).expect("a hello fits in a frame");
    }

    /// Every version starts with the magic and the version number. For a newer version, nothing else is read.
    fn read(process: u64, body: &[u8]) -> Result<Result<Self, RejectReason>, Malformed> {
        let mut input = Input(body);
        if input.bytes(MAGIC.len())? != MAGIC {
            return Err(Malformed("not a Coracle peer"));
        }

        let version = u16::from_le_bytes([input.u8()?, input.u8()?]);
        if version > PROTOCOL {
            return Ok(Err(RejectReason::NewerProtocol { speaks: PROTOCOL }));
        }
        if version == 0 {
            return Err(Malformed("protocol version"));
        }

        let hello = Self {
            version,
            cluster: input.u128()?,
            from: input.u64()?,
            to: input.u64()?,
            class: ConnectionClass::from_code(input.u8()?)?,
            last_log: input.u64()?,
            vote: codec::vote(&mut input)?,
            process,
            epoch: if version >= WITH_EPOCH {
                Some(Epoch(input.u64()?)).filter(|epoch| epoch.0 > 0)
            } else {
                None
            },
        };
        input.end()?;
        Ok(Ok(hello))
    }

    /// Checks the cluster, the epoch and the recipient, which needs no knowledge of the peer's history.
    pub(crate) fn check(&self, us: &LocalInfo) -> Result<(), RejectReason> {
        if self.cluster != us.cluster || self.epoch.zip(us.epoch).is_some_and(|(theirs, ours)| theirs != ours)
        {
            return Err(RejectReason::ForeignCluster { theirs: us.cluster, initial_members: None });
        }
        if self.to != us.id {
            return Err(RejectReason::WrongNode { theirs: us.id });
        }
        Ok(())
    }
}

/// The meaning of the first frame that a peer sends.
pub(crate) enum FirstFrame {
    Hello(Hello),
    /// The peer has rejected this node.
    Rejected(RejectReason),
    /// This node must reject the peer.
    Reject(RejectReason),
}

impl FirstFrame {
    pub(crate) fn read(frame: &PeerFrame) -> io::Result<Self> {
        Ok(match frame.kind {
            FrameKind::Hello => match Hello::read(frame.id, &frame.body)? {
                Ok(hello) => Self::Hello(hello),
                Err(reject) => Self::Reject(reject),
            },
            FrameKind::Reject => Self::Rejected(RejectReason::read(&frame.body)?),
            _ => return Err(Malformed("the first frame is not a hello").into()),
        })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use openraft::vote::RaftLeaderId;
    use proptest::prelude::*;

    use super::*;

    fn frame(bytes: &[u8]) -> PeerFrame {
        let mut reader = crate::transport::wire::FrameReader::new(bytes);
        reader.next().now_or_never().expect("a slice is always ready").unwrap().unwrap()
    }

    fn vote() -> impl Strategy<Value = Vote> {
        (any::<u64>(), any::<u64>(), any::<bool>()).prop_map(|(term, node, committed)| Vote {
            leader_id: crate::types::LeaderId::new(term, node),
            committed,
        })
    }

    fn class() -> impl Strategy<Value = ConnectionClass> {
        prop::sample::select(vec![
            ConnectionClass::Append,
            ConnectionClass::Control,
            ConnectionClass::Forward,
            ConnectionClass::Snapshot,
        ])
    }

    prop_compose! {
        fn hello()(cluster: u128, from: u64, to: u64, class in class(), last_log: u64, vote in vote(), process: u64, epoch in prop::option::of(1..u64::MAX)) -> Hello {
            Hello { version: PROTOCOL, cluster, from, to, class, last_log, vote, process, epoch: epoch.map(Epoch) }
        }
    }

    proptest! {
        #[test]
        fn hellos_round_trip(hello in hello()) {
            let mut out = Vec::new();
            hello.put(&mut out);
            let FirstFrame::Hello(found) = FirstFrame::read(&frame(&out)).unwrap() else { panic!("not a hello") };
            prop_assert_eq!(found, hello);
        }

        #[test]
        fn random_hellos_never_panic(mut body in prop::collection::vec(any::<u8>(), 0..100), magic: bool) {
            if magic && body.len() > MAGIC.len() {
                body[..MAGIC.len()].copy_from_slice(&MAGIC);
            }
            let _ = Hello::read(0, &body);
        }
    }

    #[test]
    fn a_newer_version_is_rejected_without_reading_on() {
        let mut body = MAGIC.to_vec();
        body.extend_from_slice(&[4, 0, 99]);
        assert_eq!(Hello::read(0, &body).unwrap(), Err(RejectReason::NewerProtocol { speaks: PROTOCOL }));
    }
}
