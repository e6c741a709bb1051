//! Runs one v3 call for gRPC or the JSON gateway: admission, authentication, the handler, and the final checks.

use std::sync::Arc;

use bytes::Bytes;
use coracle_api::ErrorCode;
use coracle_app::auth::pipeline::{AuditDetail, ResponseGuard};
use coracle_app::auth::{ClientIdentity, RequestCredentials, UsageKind};
use coracle_app::{ApiError, App, etcd};
use futures::{StreamExt, TryFutureExt, TryStreamExt};
use http::{HeaderMap, HeaderValue, header};
use tokio::time::Instant;
use tonic::Status;

use crate::auth::{self, EtcdCaller, EtcdEndpoint, MethodAccess};
use crate::call::{EncodedRequests, EncodedResponses, EtcdCall, GrpcResult, MessageEncoding, OrStatus};
use crate::counted_call::CountedCall;
use crate::methods::{EtcdMethod, MethodHandler};
use crate::request_body::{BodyReservation, REJECTED_BODY_TIMEOUT};
use crate::services::watch;
use crate::{deadline, errors};

/// A call whose headers have been parsed and whose body has not been read.
pub struct IncomingCall {
    client: EtcdCaller,
    method: &'static EtcdMethod,
    encoding: MessageEncoding,
    credentials: RequestCredentials,
    needs_leader: bool,
    deadline: Option<Instant>,
}

/// The body of a call.
pub trait CallBody {
    /// Reads the only message of a call that does not stream requests.
    async fn single_message(self) -> GrpcResult<Bytes>;
    fn message_stream(self) -> EncodedRequests;
    fn reservation(&self) -> &BodyReservation;
}

pub enum CallResponse {
    Unary(Vec<u8>),
    Stream(EncodedResponses),
}

impl IncomingCall {
    pub fn new(
        app: App,
        identity: Arc<ClientIdentity>,
        method: &'static EtcdMethod,
        encoding: MessageEncoding,
        headers: &HeaderMap,
    ) -> Self {
        let (name, token, leader) = match encoding {
            MessageEncoding::Protobuf => (method.grpc, "token", "hasleader"),
            MessageEncoding::Json => (method.json, "grpc-metadata-token", "grpc-metadata-hasleader"),
        };

        let token = headers.get(token).filter(|it| !it.is_empty());
        let credentials = RequestCredentials::parse(
            token.or_else(|| headers.get(header::AUTHORIZATION)).map(HeaderValue::as_bytes),
        );
        let needs_leader = headers.get(leader).is_some_and(|value| value == "true");
        Self {
            client: EtcdCaller::new(app, identity, EtcdEndpoint { name, access: method.access }),
            method,
            encoding,
            credentials,
            needs_leader,
            deadline: deadline::from_headers(headers),
        }
    }

    /// Serves the call within its deadline, and words its errors so that clients retry what they would not see from
    /// etcd.
    pub async fn serve(self, input: impl CallBody) -> GrpcResult<CallResponse> {
        let Self { method, needs_leader, deadline, .. } = self;
        let app = self.client.app.clone();
        let counted = CountedCall::start(&app, method);
        let reword = move |status| {
            let status = if method.is_retryable() { errors::retry_overload(status) } else { status };
            let resumes = method.error_ends_stream() && !(needs_leader && etcd::has_lost_leader(&app));
            if resumes { errors::retry_no_leader(status) } else { status }
        };
        counted.finish(match deadline::call(deadline, std::pin::pin!(self.admit(input))).await {
            Ok(CallResponse::Stream(responses)) => {
                Ok(CallResponse::Stream(deadline::stream(deadline, responses.map_err(reword).boxed())))
            }
            other => other.map_err(reword),
        })
    }

    async fn admit(self, input: impl CallBody) -> GrpcResult<CallResponse> {
        let Self { mut client, method, encoding, credentials, needs_leader, .. } = self;
        if needs_leader && client.app.leader().is_none() {
            input.reservation().enqueue(&client.app).or_status()?;
            let found = Box::pin(etcd::await_leader(&client.app, method.error_ends_stream())).await;
            found.inspect_err(|error| client.app.count_rejection(error.code)).or_status()?;
        }

        if method.bypasses_admission() {
            input.reservation().mark_urgent();
        }
        let slot = client.app.admit(|| method.bypasses_admission());
        if slot.is_none() {
            input.reservation().enqueue(&client.app).or_status()?;
        }

        if let Err(error) = auth::admit(&mut client, &credentials, || !method.is_rate_limited()).await {
            drop(slot);
            client.audit_if_denied(&error);
            let status = reword_missing_token(
                errors::status(&error),
                matches!(credentials, RequestCredentials::Absent),
            );
            if method.is_watch() && error.code == ErrorCode::Unauthenticated {
                return Ok(CallResponse::Stream(watch::reject_unauthenticated(
                    &client.app,
                    encoding,
                    input.message_stream(),
                    status,
                )));
            }
            if matches!(encoding, MessageEncoding::Protobuf) {
                let _ = Box::pin(tokio::time::timeout(REJECTED_BODY_TIMEOUT, input.single_message())).await;
            }
            return Err(status);
        }

        let mut guard = ResponseGuard {
            request: client.clone(),
            audit_detail: method.access.is_audited().then(AuditDetail::default),
        };
        let needs_slot = client.needs_slot();
        let is_queued = needs_slot && slot.is_none();
        let slot = slot.filter(|_| needs_slot);
        let call = EtcdCall {
            client,
            encoding,
            audit_detail: guard.audit_detail.clone(),
            slot,
            reservation: input.reservation().clone(),
            is_retryable: method.is_retryable(),
        };
        let served = run(method, call, &guard.request, input, is_queued).await;
        finish_guarded(&mut guard, method, served)
    }
}

/// Applies the final checks to a call's result. A stream ends with an error once the caller loses access.
fn finish_guarded(
    guard: &mut ResponseGuard<EtcdEndpoint>,
    method: &EtcdMethod,
    served: GrpcResult<CallResponse>,
) -> GrpcResult<CallResponse> {
    let has_no_token = guard.request.auth.is_anonymous() && method.access != MethodAccess::NoAuth;
    match auth::finish(guard, served).map_err(|status| reword_missing_token(status, has_no_token))? {
        CallResponse::Stream(responses) => {
            let to_status = |response: Result<_, ApiError>| {
                response.unwrap_or_else(|error| Err(auth::revoked_status(&error)))
            };
            Ok(CallResponse::Stream(guard.request.clone().stream(responses).map(to_status).boxed()))
        }
        one @ CallResponse::Unary(_) => Ok(one),
    }
}

async fn run(
    method: &EtcdMethod,
    mut call: EtcdCall,
    client: &EtcdCaller,
    input: impl CallBody,
    is_queued: bool,
) -> GrpcResult<CallResponse> {
    let counts = method.counts(&call.app);
    let count_stream = || {
        let kind = if method.releases_or_renews() { UsageKind::Renewals } else { UsageKind::Stream };
        client.auth.count_usage(&client.app, kind).or_status()
    };

    match method.run {
        MethodHandler::Unary(run) => {
            let request = receive(&mut call, input, is_queued).await?;
            counts.received(request.len());
            let response = run(call, request);
            if !method.waits() {
                return response.map_ok(CallResponse::Unary).await;
            }
            client.auth.wait(&client.app, response).await.or_status()?.map(CallResponse::Unary)
        }
        MethodHandler::ServerStreaming(run) => {
            let request = receive(&mut call, input, is_queued).await?;
            counts.received(request.len());
            count_stream()?;
            run(call, request).await.map(CallResponse::Stream)
        }
        MethodHandler::Bidirectional(run) => {
            let requests = input.message_stream().inspect_ok(move |request| counts.received(request.len()));
            count_stream().and_then(|()| run(call, requests.boxed())).map(CallResponse::Stream)
        }
    }
}

/// Reads the only message of a call. A queued call waits for its slot afterwards, because an unread message would use
/// up the connection's flow-control window, which the calls ahead of it need.
async fn receive(call: &mut EtcdCall, input: impl CallBody, is_queued: bool) -> GrpcResult<Bytes> {
    let request = input.single_message().await?;
    if is_queued {
        call.slot = Some(Box::pin(call.app.admit_queued()).await.or_status()?);
    }
    Ok(request)
}

/// etcd returns `user name is empty` instead of `invalid auth token` if the client sent no token.
fn reword_missing_token(status: Status, has_no_token: bool) -> Status {
    if has_no_token && status.code() == tonic::Code::Unauthenticated {
        errors::user_name_empty()
    } else {
        status
    }
}
