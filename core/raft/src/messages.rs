//! The messages that a node sends to the leader or another peer: writes, read-index queries, session renewals and
//! membership changes.
//!
//! They are the bodies of forward frames and their responses. A write is one tag byte, the session that it renews if
//! there is one, and the encoded command.

pub(crate) mod gossip;
pub(crate) mod health;
pub(crate) mod history;
pub(crate) mod notice;
pub(crate) mod progress;

use bytes::Bytes;
use coracle_store::{FeatureLevel, Millis, Reply, Revision, SessionId, Timestamp};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use crate::errors::{MemberError, Unavailable};
use crate::messages::gossip::Gossip;
use crate::messages::health::HealthReport;
use crate::messages::history::{ChangesPart, RetentionLimits, RetentionReport, RevisionRange};
use crate::messages::progress::{ProgressReport, Rehearsal, RehearsalRequest, Resignation};
use crate::options::{PartialSettings, SettingsChange};
use crate::telemetry::entry_timing::EntryTiming;
use crate::types::{Member, NodeId};

const WRITE: u8 = 0;
const QUERY: u8 = 1;
const WRITE_AND_RENEW: u8 = 2;

/// What a leader needs to see whether a voter's log agrees with its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct VoterLog {
    /// The term and index of the last committed entry.
    #[n(0)]
    pub committed: (u64, u64),
    /// The leader of the term in which the voter last voted, if it has heard from one.
    #[n(1)]
    pub leader: Option<NodeId>,
}

/// A request to the leader or, for some queries, to any peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerRequest {
    /// Appends this encoded command to the log, and renews the session if it succeeds.
    Write(Bytes, Option<SessionId>),
    Query(PeerQuery),
}

/// A request to a peer that is not a write.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum PeerQuery {
    /// Gets the log index that must be applied before a linearizable read.
    #[n(0)]
    ReadIndex,
    #[n(1)]
    Renew(#[n(0)] SessionId),
    #[n(2)]
    RemainingTtls(#[n(0)] Vec<SessionId>),
    #[n(3)]
    AddLearner(#[n(0)] Member),
    #[n(4)]
    Promote(#[n(0)] NodeId),
    #[n(5)]
    Remove(#[n(0)] NodeId),
    #[n(6)]
    Transfer(#[n(0)] NodeId),
    /// Gets the peer's sampled state hashes, by revision.
    #[n(7)]
    Hashes,
    /// Gets the highest feature level that the peer accepts.
    #[n(9)]
    FeatureLevel,
    /// Gets the highest term in which the peer has voted.
    #[n(10)]
    VotedTerm,
    /// Gets the time on the peer's wall clock.
    #[n(11)]
    WallClock,
    /// Gets the log time from a leader, or from a member that has learned it, as [`PeerResponse::WallClock`].
    #[n(18)]
    LogTime,
    /// Gets the cluster settings that the peer's flags set. With a change, asks the leader to make that change.
    #[n(12)]
    Settings(#[n(0)] Option<Box<SettingsChange>>),
    /// Sends what this node knows about the members. The response has what the peer knows.
    #[n(13)]
    Gossip(#[n(0)] Gossip),
    /// Gets the peer's report about its own health.
    #[n(14)]
    Health,
    /// Gets the part of the peer's history that exceeds these limits or its disk.
    #[n(15)]
    Retention(#[n(0)] RetentionLimits),
    /// Gets the newest changes of this range, from this offset in their encoding.
    #[n(16)]
    Changes(#[n(0)] RevisionRange, #[n(1)] u64),
    /// Like [`Self::ReadIndex`], with the highest term in which the sender has voted. It is sent only after committing an
    /// entry of that term.
    #[n(17)]
    ReadIndexWithTerm(#[n(0)] u64),
    /// Asks whether the peer sees that the process of this term's leader has exited.
    #[n(19)]
    LeaderExited(#[n(0)] u64),
    /// Gets the peer's progress. The bytes only make the request larger.
    #[n(20)]
    Progress(#[n(0)] ByteVec),
    #[n(21)]
    Rehearse(#[n(0)] RehearsalRequest),
    /// The response is [`PeerResponse::LogEnd`].
    #[n(22)]
    Resigned(#[n(0)] Resignation),
}

/// The response to a [`PeerRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum PeerResponse {
    /// With the TTL of the session that the write has renewed.
    #[n(0)]
    Reply(#[n(0)] Reply, #[n(1)] Option<Millis>),
    #[n(1)]
    ReadIndex(#[n(0)] u64),
    /// The session's TTL, counted from the arrival of the renewal at the requesting node.
    #[n(2)]
    Renewed(#[n(0)] Millis),
    #[n(3)]
    SessionExpired,
    #[n(4)]
    RemainingTtls(#[n(0)] Vec<Option<Millis>>),
    #[n(5)]
    Member(#[n(0)] NodeId),
    #[n(6)]
    MemberRejected(#[n(0)] MemberRejection),
    #[n(7)]
    Hashes(#[n(0)] Vec<RevisionHash>),
    #[n(8)]
    Failed(#[n(0)] PeerFailure),
    #[n(9)]
    FeatureLevel(#[n(0)] FeatureLevel),
    #[n(10)]
    VotedTerm(#[n(0)] u64, #[n(1)] Option<VoterLog>),
    #[n(11)]
    WallClock(#[n(0)] Timestamp),
    /// The settings that the peer's flags set. In response to a change, the conflicting values that all voters' flags
    /// set.
    #[n(12)]
    Settings(#[n(0)] PartialSettings),
    #[n(13)]
    Gossip(#[n(0)] Gossip),
    #[n(14)]
    Health(#[n(0)] Box<HealthReport>),
    #[n(15)]
    Retention(#[n(0)] RetentionReport),
    /// Consecutive changes that end where the requested range does, encoded. `None` if the peer lacks the last one.
    #[n(16)]
    Changes(#[n(0)] Option<ChangesPart>),
    /// The term and the index of the peer's last log entry, if it is ready to replace the leader.
    #[n(17)]
    LogEnd(#[n(0)] Option<(u64, u64)>),
    #[n(18)]
    Progress(#[n(0)] ProgressReport),
    /// `None` if the peer does not follow the leader that asked.
    #[n(19)]
    Rehearsal(#[n(0)] Option<Rehearsal>),
}

/// State hash at a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct RevisionHash {
    #[n(0)]
    pub revision: Revision,
    #[n(1)]
    pub high: u64,
    #[n(2)]
    pub low: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum MemberRejection {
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
pub enum PeerFailure {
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

impl PeerQuery {
    pub fn changes_members(&self) -> bool {
        matches!(self, Self::AddLearner(_) | Self::Promote(_) | Self::Remove(_) | Self::Transfer(_))
    }
}

impl PeerRequest {
    /// Appends the request to a frame.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Write(command, None) => {
                out.reserve(command.len() + 1);
                out.push(WRITE);
                out.extend_from_slice(command);
            }
            Self::Write(command, Some(session)) => {
                out.push(WRITE_AND_RENEW);
                out.extend_from_slice(&session.0.to_le_bytes());
                out.extend_from_slice(command);
            }
            Self::Query(query) => {
                out.push(QUERY);
                coracle_store::cbor::append(query, out);
            }
        }
    }

    /// Parses a request. A write shares the frame's memory.
    #[must_use]
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        match *bytes.first()? {
            WRITE => Some(Self::Write(bytes.slice(1..), None)),
            WRITE_AND_RENEW => {
                let (session, command) = bytes[1..].split_first_chunk()?;
                Some(Self::Write(bytes.slice_ref(command), Some(SessionId(u64::from_le_bytes(*session)))))
            }
            QUERY => minicbor::decode(&bytes[1..]).ok().map(Self::Query),
            _ => None,
        }
    }
}

impl PeerResponse {
    /// Appends the response to a frame.
    pub fn encode(&self, out: &mut Vec<u8>) {
        coracle_store::cbor::append(self, out);
    }

    /// Appends the response, followed by the timing of its entry. Older versions ignore the trailing bytes.
    pub fn encode_timed(&self, took: Option<EntryTiming>, out: &mut Vec<u8>) {
        self.encode(out);
        if let Some(took) = took {
            coracle_store::cbor::append(took, out);
        }
    }

    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<(Self, Option<EntryTiming>)> {
        let mut decoder = minicbor::Decoder::new(bytes);
        let response = decoder.decode().ok()?;
        Some((response, if decoder.position() < bytes.len() { decoder.decode().ok() } else { None }))
    }
}

impl From<&Unavailable> for PeerFailure {
    fn from(cause: &Unavailable) -> Self {
        match cause {
            Unavailable::NoLeader => Self::NotLeader,
            Unavailable::Overloaded => Self::Overloaded,
            Unavailable::CommitTimeout | Unavailable::Lost | Unavailable::Behind => Self::Unknown,
            Unavailable::Full => Self::Full,
            Unavailable::ShuttingDown | Unavailable::Stopped(_) => Self::Stopping,
        }
    }
}

impl From<PeerFailure> for Unavailable {
    fn from(failure: PeerFailure) -> Self {
        match failure {
            // A stopping node rejects the request before doing anything, and another node will become the leader.
            PeerFailure::NotLeader | PeerFailure::Stopping => Self::NoLeader,
            PeerFailure::Overloaded => Self::Overloaded,
            PeerFailure::Full => Self::Full,
            PeerFailure::Unknown => Self::Lost,
        }
    }
}

impl From<MemberError> for PeerResponse {
    fn from(error: MemberError) -> Self {
        let rejection = match error {
            MemberError::Unknown(id) => MemberRejection::Unknown(id),
            MemberError::Exists(id) => MemberRejection::Exists(id),
            MemberError::WouldLoseQuorum => MemberRejection::WouldLoseQuorum,
            MemberError::NotCaughtUp { matched, last } => MemberRejection::NotCaughtUp(matched, last),
            MemberError::Busy => MemberRejection::Busy,
            MemberError::Silent(id) => MemberRejection::Silent(id),
            MemberError::NoVoter(id) => MemberRejection::NoVoter(id),
            MemberError::Loopback(id) => MemberRejection::Loopback(id),
            MemberError::Replaced(id) => MemberRejection::Replaced(id),
            MemberError::Unavailable(cause) => return Self::Failed(PeerFailure::from(&cause)),
        };
        Self::MemberRejected(rejection)
    }
}

impl From<MemberRejection> for MemberError {
    fn from(rejection: MemberRejection) -> Self {
        match rejection {
            MemberRejection::Unknown(id) => Self::Unknown(id),
            MemberRejection::Exists(id) => Self::Exists(id),
            MemberRejection::WouldLoseQuorum => Self::WouldLoseQuorum,
            MemberRejection::NotCaughtUp(matched, last) => Self::NotCaughtUp { matched, last },
            MemberRejection::Busy => Self::Busy,
            MemberRejection::Silent(id) => Self::Silent(id),
            MemberRejection::NoVoter(id) => Self::NoVoter(id),
            MemberRejection::Loopback(id) => Self::Loopback(id),
            MemberRejection::Replaced(id) => Self::Replaced(id),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voted_term_is_compatible_with_the_releases() {
        #[derive(Debug, PartialEq, Encode, Decode)]
        enum Released {
            #[n(10)]
            VotedTerm(#[n(0)] u64),
        }
        let new = minicbor::to_vec(PeerResponse::VotedTerm(
            7,
            Some(VoterLog { committed: (6, 30), leader: Some(2) }),
        ))
        .unwrap();
        assert_eq!(minicbor::decode::<Released>(&new).unwrap(), Released::VotedTerm(7));
        let old = minicbor::to_vec(Released::VotedTerm(7)).unwrap();
        assert_eq!(PeerResponse::decode(&old), Some((PeerResponse::VotedTerm(7, None), None)));
    }

    #[test]
    fn a_reply_without_a_renewal_is_encoded_as_in_the_releases() {
        #[derive(Encode)]
        enum Released {
            #[n(0)]
            Reply(#[n(0)] Reply),
        }
        let old = minicbor::to_vec(Released::Reply(Reply::default())).unwrap();
        assert_eq!(minicbor::to_vec(PeerResponse::Reply(Reply::default(), None)).unwrap(), old);
    }

    #[test]
    fn requests_and_responses_round_trip() {
        for request in [
            PeerRequest::Write(Bytes::from_static(b"command"), None),
            PeerRequest::Write(Bytes::from_static(b"command"), Some(SessionId(7))),
            PeerRequest::Query(PeerQuery::ReadIndex),
            PeerRequest::Query(PeerQuery::ReadIndexWithTerm(3)),
            PeerRequest::Query(PeerQuery::Renew(SessionId(7))),
            PeerRequest::Query(PeerQuery::AddLearner(Member::new("n4", "h:1", "http://h"))),
            PeerRequest::Query(PeerQuery::Settings(None)),
        ] {
            let mut bytes = Vec::new();
            request.encode(&mut bytes);
            assert_eq!(PeerRequest::decode(&bytes.into()), Some(request));
        }
        for response in [
            PeerResponse::Reply(Reply::default(), None),
            PeerResponse::Reply(Reply::default(), Some(Millis(3))),
            PeerResponse::RemainingTtls(vec![None, Some(Millis(3))]),
            PeerResponse::MemberRejected(MemberRejection::NotCaughtUp(1, 2)),
            PeerResponse::Failed(PeerFailure::Unknown),
            PeerResponse::WallClock(Timestamp(5)),
            PeerResponse::Health(Box::new(HealthReport { lags: vec![(2, 7)], ..HealthReport::default() })),
            PeerResponse::Settings(PartialSettings {
                history_age: Some(Millis(5)),
                ..PartialSettings::default()
            }),
        ] {
            let mut bytes = Vec::new();
            response.encode(&mut bytes);
            assert_eq!(PeerResponse::decode(&bytes), Some((response.clone(), None)));
            let took = minicbor::decode(&[0x84, 1, 2, 3, 4]).ok();
            bytes.clear();
            response.encode_timed(took, &mut bytes);
            assert_eq!(minicbor::decode(&bytes).ok().as_ref(), Some(&response), "as older builds read it");
            assert_eq!(PeerResponse::decode(&bytes), Some((response, Some(took.unwrap()))));
        }
        assert_eq!(PeerRequest::decode(&Bytes::new()), None);
        assert_eq!(PeerRequest::decode(&Bytes::from_static(&[WRITE_AND_RENEW, 7])), None);
        assert_eq!(PeerRequest::decode(&Bytes::from_static(&[9])), None);
    }
}
