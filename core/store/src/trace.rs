//! Carries the trace context of a request from its log entry to its change and its messages
//! (`docs/internals/design/http-api.md`).
//!
//! The context follows the encoded command, where older versions ignore it. Only messages store it, so a change that was
//! loaded from a checkpoint has none.

use minicbor::{Decode, Encode};

use crate::txn::Txn;

/// Trace id, span id and flags of W3C Trace Context.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct Trace(#[cbor(n(0), with = "minicbor::bytes")] pub [u8; 25]);

/// The CBOR header of a byte string of length 25.
const HEAD: [u8; 2] = [0x58, 25];

impl Trace {
    /// Appends the trace context to an encoded command.
    pub fn append_to(self, command: &mut Vec<u8>) {
        command.extend_from_slice(&HEAD);
        command.extend_from_slice(&self.0);
    }

    /// Reads the trace context from the bytes that remain after a command has been decoded.
    pub(crate) fn read(rest: &[u8]) -> Option<Self> {
        rest.strip_prefix(&HEAD)?.first_chunk().copied().map(Self)
    }

    /// Returns whether an entry appears to end with a sampled trace context. The command is not decoded, so its own
    /// last bytes can cause a false positive.
    #[must_use]
    pub fn seems_sampled(entry: &[u8]) -> bool {
        let end = entry.last_chunk::<27>().and_then(|end| Self::read(end));
        end.is_some_and(|Self([.., flags])| flags & 1 != 0)
    }
}

impl Txn<'_> {
    /// Returns the trace context that a new message keeps: its `own`, or else that of this entry.
    #[must_use]
    pub fn message_trace(&self, own: Option<Trace>) -> Option<Trace> {
        let own = own.filter(|_| self.level().traces_single_messages());
        own.or(self.state.trace).filter(|_| self.level().follows_messages())
    }
}
