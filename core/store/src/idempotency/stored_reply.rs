//! Encodes stored replies compactly, by leaving out what the retried command repeats.

use minicbor::{Decode, Encode};

use crate::cbor;
use crate::command::reply::{DeleteOutcome, Outcome, PutOutcome, Rejection, Reply};
use crate::command::{Action, Operation, appended_key};
use crate::ids::{Revision, SessionId, Timestamp};
use crate::program::HasMessages;

/// The stored form of a reply.
#[derive(Encode, Decode)]
enum StoredReply {
    /// A successful put. The key is taken from the retry.
    #[n(0)]
    Put {
        #[n(0)]
        revision: Revision,
        #[n(1)]
        version: u64,
        #[n(2)]
        session: Option<SessionId>,
        #[n(3)]
        deadline: Option<Timestamp>,
    },
    #[n(1)]
    Whole(#[n(0)] Reply),
    /// The command was applied at this revision, but its reply was too long to keep.
    #[n(2)]
    Done(#[n(0)] Revision),
}

/// Appends the encoding of a complete reply.
pub(super) fn write(reply: &Reply, out: &mut Vec<u8>) {
    match &reply.result {
        Ok(Outcome::Put(PutOutcome { previous: None, .. })) => write_short(reply, out),
        _ => cbor::append(StoredReply::Whole(reply.clone()), out),
    }
}

/// Appends the short form of a long reply. A put or delete loses only the previous record that it returned.
pub(super) fn write_short(reply: &Reply, out: &mut Vec<u8>) {
    let revision = reply.revision;
    let stored = match &reply.result {
        Ok(Outcome::Put(put)) => {
            StoredReply::Put { revision, version: put.version, session: put.session, deadline: put.deadline }
        }
        Ok(Outcome::Deleted(deleted)) => {
            let result = Ok(Outcome::Deleted(DeleteOutcome { previous: None, ..*deleted }));
            StoredReply::Whole(Reply { revision, replayed: false, result })
        }
        Ok(_) => StoredReply::Done(revision),
        // Rejections contain only names and numbers, which are short.
        Err(rejection) => {
            StoredReply::Whole(Reply { revision, replayed: false, result: Err(rejection.clone()) })
        }
    };
    cbor::append(stored, out);
}

/// Rebuilds the reply for a retry that runs `action`. Returns `None` if the first call ran a different kind of action.
pub(super) fn read(bytes: &[u8], action: &Action) -> Option<Reply> {
    let (revision, result) = match minicbor::decode(bytes).ok()? {
        StoredReply::Whole(reply) => return Some(reply),
        StoredReply::Done(revision) => (revision, Err(Rejection::ReplyForgotten(revision))),
        StoredReply::Put { revision, version, session, deadline } => {
            let key = match action {
                Action::One(Operation::Put(put)) => put.key.clone(),
                Action::One(Operation::Append(append)) => appended_key(&append.directory, revision),
                _ => return None,
            };
            (revision, Ok(Outcome::Put(PutOutcome { key, version, session, previous: None, deadline })))
        }
    };
    Some(Reply { revision, replayed: false, result })
}

/// Returns a stored reply without its messages and the values of keys, if it has any.
pub(super) fn without_values(bytes: &[u8], has_messages: HasMessages) -> Option<Vec<u8>> {
    let StoredReply::Whole(mut reply) = minicbor::decode(bytes).ok()? else { return None };
    (reply.remove_messages(has_messages) || reply.remove_values()).then(|| {
        let mut out = Vec::new();
        write(&reply, &mut out);
        out
    })
}
