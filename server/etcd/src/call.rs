//! The context and message encoding of one v3 call, shared by gRPC and the JSON gateway.

use std::any::TypeId;
use std::ops::Deref;

use bytes::Bytes;
use coracle_app::auth::pipeline::AuditDetail;
use coracle_app::{AdmissionSlot, ApiError, Caller, etcd};
use coracle_store::Revision;
use futures::stream::BoxStream;
use tokio::time::Instant;
use tonic::Status;

use crate::auth::EtcdCaller;
use crate::encoder::ResponseEncoder;
use crate::errors;
use crate::limits::RequestLimits;
use crate::request_body::BodyReservation;
use crate::wire::kv::TxnRequest;
use crate::wire::{Header, Message, count};

pub type GrpcResult<T> = Result<T, Status>;

/// A stream of messages in the encoding of their call. It ends at the first error.
pub type EncodedRequests = BoxStream<'static, GrpcResult<Bytes>>;
pub type EncodedResponses = BoxStream<'static, GrpcResult<Vec<u8>>>;

/// The encoding of a call's request and response messages.
#[derive(Debug, Clone, Copy)]
pub enum MessageEncoding {
    Protobuf,
    Json,
}

impl MessageEncoding {
    pub fn read<M: Message>(self, bytes: Bytes, limits: RequestLimits) -> GrpcResult<M> {
        match self {
            Self::Protobuf => match count::protobuf_fits::<M>(&bytes, limits.operations) {
                Some(true) => M::decode(bytes).map_err(|error| Status::internal(error.to_string())),
                Some(false) => Err(too_many_items::<M>()),
                None => {
                    Err(Status::internal("failed to decode Protobuf message: malformed or nested too deeply"))
                }
            },
            Self::Json if !count::json_fits(&bytes, limits.operations) => Err(too_many_items::<M>()),
            Self::Json if bytes.trim_ascii().is_empty() => Ok(M::default()),
            Self::Json => {
                let value = serde_json::from_slice(&bytes).map_err(|error| error.to_string());
                let message =
                    value.and_then(|value| M::read(&value, &[])).map_err(Status::invalid_argument)?;
                if message.encoded_len() > limits.message_bytes() {
                    Err(errors::message_too_large(message.encoded_len(), limits.message_bytes()))
                } else {
                    Ok(message)
                }
            }
        }
    }

    pub fn write<M: Message>(self, message: &M) -> Vec<u8> {
        match self {
            Self::Protobuf => message.encode_to_vec(),
            Self::Json => {
                let mut out = Vec::with_capacity(self.written_bytes(message));
                message.write(&mut out, &[]);
                out
            }
        }
    }

    /// Estimates the size of a message in this encoding.
    pub fn written_bytes<M: Message>(self, message: &M) -> usize {
        match self {
            Self::Protobuf => message.encoded_len(),
            // Enough for large values in base64.
            Self::Json => 256 + message.encoded_len() / 2 * 3,
        }
    }
}

fn too_many_items<M: Message>() -> Status {
    let is_transaction = TypeId::of::<M>() == TypeId::of::<TxnRequest>();
    errors::invalid(if is_transaction {
        "too many operations in txn request"
    } else {
        "request is too large"
    })
}

/// The context that a method handler receives.
pub struct EtcdCall {
    pub client: EtcdCaller,
    pub encoding: MessageEncoding,
    pub audit_detail: Option<AuditDetail>,
    pub slot: Option<AdmissionSlot>,
    pub reservation: BodyReservation,
    /// Whether the call changes nothing, so that its client may repeat it.
    pub is_retryable: bool,
}

impl Deref for EtcdCall {
    type Target = EtcdCaller;
    fn deref(&self) -> &EtcdCaller {
        &self.client
    }
}

impl EtcdCall {
    pub fn limits(&self) -> RequestLimits {
        RequestLimits::of(&self.app)
    }

    /// Decodes the call's only message, if there is memory for that.
    pub fn decode<M: Message>(&self, bytes: Bytes) -> GrpcResult<M> {
        let decoded = match self.encoding {
            MessageEncoding::Protobuf => count::decoded_protobuf_bytes::<M>(&bytes),
            MessageEncoding::Json => count::decoded_json_bytes(&bytes),
        };
        self.reservation.count_decoded(&self.app, decoded)?;
        self.encoding.read(bytes, self.limits())
    }

    pub fn encoder(&self) -> ResponseEncoder {
        ResponseEncoder { app: self.app.clone(), encoding: self.encoding, is_retryable: self.is_retryable }
    }

    /// Sets the detail of this call's audit entry, if the call is audited.
    pub fn audit_detail(&self, detail: impl FnOnce() -> String) {
        if let Some(note) = &self.audit_detail {
            note.get_or_init(detail);
        }
    }

    /// Releases the `--max-requests` slot. Waits and streams count against their own limits instead.
    pub fn release_slot(&mut self) {
        self.slot = None;
    }

    /// The caller, with a deadline of `--request-timeout` from now.
    pub fn caller(&self) -> Caller {
        let now = Instant::now();
        self.auth.caller(now, now + self.app.config.request_timeout.as_duration())
    }

    #[expect(clippy::unnecessary_wraps, reason = "every response has an optional header field")]
    pub fn header(&self, revision: Revision) -> Option<Header> {
        let etcd::ResponderInfo { cluster, member, term } = etcd::responder(&self.app);
        Some(Header {
            cluster_id: cluster,
            member_id: member,
            revision: if self.is_unauthenticated { 0 } else { revision.0.cast_signed() },
            raft_term: term,
        })
    }

    /// A header with the current revision, for a response that is not tied to a particular one.
    pub fn header_now(&self) -> Option<Header> {
        self.header(etcd::revision(&self.app))
    }
}

/// Converts the error of an application call to the gRPC status that etcd clients expect.
pub trait OrStatus<T> {
    fn or_status(self) -> GrpcResult<T>;
}

impl<T> OrStatus<T> for Result<T, ApiError> {
    fn or_status(self) -> GrpcResult<T> {
        self.map_err(|error| errors::status(&error))
    }
}
