//! The messages that a node sends to the leader or another peer: writes, read-index queries, session renewals and
//! membership changes.
//!
//! They are the bodies of forward frames and their responses. A write is one tag byte followed by the encoded command.

use bytes::Bytes;
use coracle_store::{Level, Millis, Reply, Revision, SessionId, Timestamp};
use minicbor::{Decode, Encode};

use crate::leader::settings::{SettingsChange, Wishes};
use crate::members::news::News;
use crate::node::{Circumstance, MemberError};
use crate::took::Took;
use crate::types::{Member, NodeId};

const WRITE: u8 = 0;
const OTHER: u8 = 1;

/// A request to the leader or, for some queries, to any peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Appends this encoded command to the log.
    Write(Bytes),
    Ask(Ask),
}

/// A request to a peer that is not a write.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Ask {
    /// Gets the log index that must be applied before a linearizable read.
    #[n(0)]
    Barrier,
    #[n(1)]
    Renew(#[n(0)] SessionId),
    #[n(2)]
    Validity(#[n(0)] Vec<SessionId>),
    #[n(3)]
    Admit(#[n(0)] Member),
    #[n(4)]
    Promote(#[n(0)] NodeId),
    #[n(5)]
    Remove(#[n(0)] NodeId),
    #[n(6)]
    Transfer(#[n(0)] NodeId),
    /// Gets the peer's sampled state hashes, by revision.
    #[n(7)]
    Hashes,
    /// Sets the sender's client URL in the membership. Its name and peer address do not change.
    #[n(8)]
    Introduce(#[n(0)] NodeId, #[n(1)] String),
    /// Gets the highest feature level that the peer accepts. A version that does not know this query supports level 1.
    #[n(9)]
    Level,
    /// Gets the highest term in which the peer has voted.
    #[n(10)]
    Voted,
    /// Gets the time on the peer's wall clock.
    #[n(11)]
    Clock,
    /// Gets the cluster settings that the peer's flags set. With a change, asks the leader to make that change.
    #[n(12)]
    Settings(#[n(0)] Option<Box<SettingsChange>>),
    /// Sends what this node knows about the members. The response has what the peer knows.
    #[n(13)]
    News(#[n(0)] News),
}

/// The response to a [`PeerRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Answer {
    #[n(0)]
    Reply(#[n(0)] Reply),
    #[n(1)]
    Index(#[n(0)] u64),
    /// The session's TTL, counted from the arrival of the renewal at the requesting node.
    #[n(2)]
    Renewed(#[n(0)] Millis),
    #[n(3)]
    SessionExpired,
    #[n(4)]
    Validity(#[n(0)] Vec<Option<Millis>>),
    #[n(5)]
    Member(#[n(0)] NodeId),
    #[n(6)]
    MemberRefused(#[n(0)] MemberRefusal),
    #[n(7)]
    Hashes(#[n(0)] Vec<HashAt>),
    #[n(8)]
    Failed(#[n(0)] Failure),
    #[n(9)]
    Level(#[n(0)] Level),
    #[n(10)]
    Voted(#[n(0)] u64),
    #[n(11)]
    Clock(#[n(0)] Timestamp),
    /// The settings that the peer's flags set. In response to a change, the conflicting values that all voters' flags
    /// set.
    #[n(12)]
    Settings(#[n(0)] Wishes),
    #[n(13)]
    News(#[n(0)] News),
}

/// State hash at a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct HashAt {
    #[n(0)]
    pub revision: Revision,
    #[n(1)]
    pub high: u64,
    #[n(2)]
    pub low: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum MemberRefusal {
    #[n(0)]
    Unknown(#[n(0)] NodeId),
    #[n(1)]
    Exists(#[n(0)] NodeId),
    #[n(2)]
    WouldLoseQuorum,
    #[n(3)]
    NotCaughtUp(#[n(0)] u64, #[n(1)] u64),
    #[n(4)]
    Busy,
    #[n(5)]
    Silent(#[n(0)] NodeId),
    #[n(6)]
    NoVoter(#[n(0)] NodeId),
    #[n(7)]
    Loopback(#[n(0)] NodeId),
    #[n(8)]
    Replaced(#[n(0)] NodeId),
}

/// The wire form of an [`Unavailable`] error of the responding node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Failure {
    /// The peer is not the leader. The request had no effect.
    #[n(0)]
    NotLeader,
    #[n(1)]
    Overloaded,
    #[n(2)]
    Full,
    /// The entry may or may not be committed.
    #[n(3)]
    Unknown,
    #[n(4)]
    Stopping,
}

impl Ask {
    pub fn changes_members(&self) -> bool {
        matches!(
            self,
            Self::Admit(_) | Self::Promote(_) | Self::Remove(_) | Self::Transfer(_) | Self::Introduce(..)
        )
    }
}

impl Request {
    /// Appends the request to a frame.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Write(command) => {
                out.reserve(command.len() + 1);
                out.push(WRITE);
                out.extend_from_slice(command);
            }
            Self::Ask(ask) => {
                out.push(OTHER);
                minicbor::encode(ask, out).expect("writing to memory cannot fail");
            }
        }
    }

    /// Parses a request. A write shares the frame's memory.
    #[must_use]
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        match *bytes.first()? {
            WRITE => Some(Self::Write(bytes.slice(1..))),
            OTHER => minicbor::decode(&bytes[1..]).ok().map(Self::Ask),
            _ => None,
        }
    }
}

impl Answer {
    /// Appends the response to a frame.
    pub fn encode(&self, out: &mut Vec<u8>) {
        minicbor::encode(self, out).expect("writing to memory cannot fail");
    }

    /// Appends the response, followed by the timing of its entry. Older versions ignore the trailing bytes.
    pub fn encode_timed(&self, took: Option<Took>, out: &mut Vec<u8>) {
        self.encode(out);
        if let Some(took) = took {
            minicbor::encode(took, out).expect("writing to memory cannot fail");
        }
    }

    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<(Self, Option<Took>)> {
        let mut decoder = minicbor::Decoder::new(bytes);
        let answer = decoder.decode().ok()?;
        Some((answer, if decoder.position() < bytes.len() { decoder.decode().ok() } else { None }))
    }
}

impl From<&Circumstance> for Failure {
    fn from(circumstance: &Circumstance) -> Self {
        match circumstance {
            Circumstance::NoLeader => Self::NotLeader,
            Circumstance::Overloaded => Self::Overloaded,
            Circumstance::CommitTimeout | Circumstance::Lost | Circumstance::Behind => Self::Unknown,
            Circumstance::Full => Self::Full,
            Circumstance::ShuttingDown | Circumstance::Stopped(_) => Self::Stopping,
        }
    }
}

impl From<Failure> for Circumstance {
    fn from(failure: Failure) -> Self {
        match failure {
            // A stopping node rejects the request before doing anything, and another node will become the leader.
            Failure::NotLeader | Failure::Stopping => Self::NoLeader,
            Failure::Overloaded => Self::Overloaded,
            Failure::Full => Self::Full,
            Failure::Unknown => Self::Lost,
        }
    }
}

impl From<MemberError> for Answer {
    fn from(error: MemberError) -> Self {
        let refusal = match error {
            MemberError::Unknown(id) => MemberRefusal::Unknown(id),
            MemberError::Exists(id) => MemberRefusal::Exists(id),
            MemberError::WouldLoseQuorum => MemberRefusal::WouldLoseQuorum,
            MemberError::NotCaughtUp { matched, last } => MemberRefusal::NotCaughtUp(matched, last),
            MemberError::Busy => MemberRefusal::Busy,
            MemberError::Silent(id) => MemberRefusal::Silent(id),
            MemberError::NoVoter(id) => MemberRefusal::NoVoter(id),
            MemberError::Loopback(id) => MemberRefusal::Loopback(id),
            MemberError::Replaced(id) => MemberRefusal::Replaced(id),
            MemberError::Circumstance(circumstance) => return Self::Failed(Failure::from(&circumstance)),
        };
        Self::MemberRefused(refusal)
    }
}

impl From<MemberRefusal> for MemberError {
    fn from(refusal: MemberRefusal) -> Self {
        match refusal {
            MemberRefusal::Unknown(id) => Self::Unknown(id),
            MemberRefusal::Exists(id) => Self::Exists(id),
            MemberRefusal::WouldLoseQuorum => Self::WouldLoseQuorum,
            MemberRefusal::NotCaughtUp(matched, last) => Self::NotCaughtUp { matched, last },
            MemberRefusal::Busy => Self::Busy,
            MemberRefusal::Silent(id) => Self::Silent(id),
            MemberRefusal::NoVoter(id) => Self::NoVoter(id),
            MemberRefusal::Loopback(id) => Self::Loopback(id),
            MemberRefusal::Replaced(id) => Self::Replaced(id),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_and_answers_read_back() {
        for request in [
            Request::Write(Bytes::from_static(b"command")),
            Request::Ask(Ask::Barrier),
            Request::Ask(Ask::Renew(SessionId(7))),
            Request::Ask(Ask::Admit(Member::new("n4", "h:1", "http://h"))),
            Request::Ask(Ask::Settings(None)),
        ] {
            let mut bytes = Vec::new();
            request.encode(&mut bytes);
            assert_eq!(Request::decode(&bytes.into()), Some(request));
        }
        for answer in [
            Answer::Reply(Reply::default()),
            Answer::Validity(vec![None, Some(Millis(3))]),
            Answer::MemberRefused(MemberRefusal::NotCaughtUp(1, 2)),
            Answer::Failed(Failure::Unknown),
            Answer::Clock(Timestamp(5)),
            Answer::Settings(Wishes { history_age: Some(Millis(5)), ..Wishes::default() }),
        ] {
            let mut bytes = Vec::new();
            answer.encode(&mut bytes);
            assert_eq!(Answer::decode(&bytes), Some((answer.clone(), None)));
            let took = minicbor::decode(&[0x84, 1, 2, 3, 4]).ok();
            bytes.clear();
            answer.encode_timed(took, &mut bytes);
            assert_eq!(minicbor::decode(&bytes).ok().as_ref(), Some(&answer), "as older builds read it");
            assert_eq!(Answer::decode(&bytes), Some((answer, Some(took.unwrap()))));
        }
        assert_eq!(Request::decode(&Bytes::new()), None);
        assert_eq!(Request::decode(&Bytes::from_static(&[9])), None);
    }
}
