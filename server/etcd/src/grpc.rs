//! The gRPC transport.
//!
//! tonic only frames the messages. They pass through it as bytes, so that it is compiled once for all methods.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use coracle_app::App;
use coracle_app::auth::ClientIdentity;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use http_body::Frame;
use http_body_util::{BodyExt, BodyStream, StreamBody};
use tonic::codec::{BufferSettings, Codec, CompressionEncoding, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::server::{Grpc, StreamingService};
use tonic::{Code, Status, Streaming};

use crate::call::{EncodedRequests, EncodedResponses, GrpcResult, MessageEncoding};
use crate::dispatch::{CallBody, CallResponse, IncomingCall};
use crate::errors;
use crate::http_message::Response;
use crate::limits::RequestLimits;
use crate::methods::EtcdMethod;
use crate::request_body::{BodyReservation, Request};
use crate::wire::MESSAGE_BYTES;

pub async fn respond(
    app: App,
    identity: Arc<ClientIdentity>,
    method: Option<&'static EtcdMethod>,
    request: Request,
) -> Response {
    let limit = RequestLimits::of(&app).message_bytes();
    let unknown = || Status::unimplemented(format!("unknown method {}", request.uri().path()));
    let serving = method.ok_or_else(unknown).map(|method| {
        (IncomingCall::new(app.clone(), identity, method, MessageEncoding::Protobuf, request.headers()), app)
    });

    let mut grpc =
        Grpc::new(RawCodec).accept_compressed(CompressionEncoding::Gzip).max_decoding_message_size(limit);
    let response =
        grpc.streaming(SingleCallService(Some(serving), request.body().reservation.clone()), request).await;

    let failure =
        Status::from_header_map(response.headers()).map(|status| errors::http_status(status.code()));
    let (mut head, body) = response.into_parts();
    let body = match head.extensions.remove::<LargeResponse>() {
        Some(LargeResponse(frames)) => {
            let frames = stream::iter(frames).map(|bytes| Ok(Frame::data(bytes)));
            BodyExt::map_err(StreamBody::new(frames.chain(BodyStream::new(body))), Into::into).boxed_unsync()
        }
        None => body.map_err(Into::into).boxed_unsync(),
    };
    let mut response = Response::from_parts(head, body);

    // gRPC errors have HTTP status 200, so attach the status under which the metrics count this one.
    if let Some(failure) = failure {
        response.extensions_mut().insert(failure);
    }
    response
}

/// The prefix and the bytes of a large response message. They bypass tonic, which would copy them, and which then sends
/// only the trailers.
#[derive(Clone)]
struct LargeResponse([Bytes; 2]);

fn large_response(message: Vec<u8>) -> GrpcResult<tonic::Response<EncodedResponses>> {
    let too_long = |_| {
        let bytes = message.len();
        Status::resource_exhausted(format!(
            "coracle: the response exceeds the maximum of 4 GiB; set a limit on the range bytes={bytes}"
        ))
    };
    // The gRPC message prefix: a zero byte for "not compressed", then the length.
    let prefix = [&[0][..], &u32::try_from(message.len()).map_err(too_long)?.to_be_bytes()].concat();
    let mut response = tonic::Response::new(stream::empty().boxed());
    response.extensions_mut().insert(LargeResponse([prefix.into(), message.into()]));
    Ok(response)
}

/// A tonic service for a single call. It holds the call, or the error that rejects it.
struct SingleCallService(Option<GrpcResult<(IncomingCall, App)>>, BodyReservation);

impl StreamingService<Bytes> for SingleCallService {
    type Response = Vec<u8>;
    type ResponseStream = EncodedResponses;
    type Future = BoxFuture<'static, GrpcResult<tonic::Response<EncodedResponses>>>;

    fn call(&mut self, request: tonic::Request<Streaming<Bytes>>) -> Self::Future {
        let serving = self.0.take().unwrap_or_else(|| Err(Status::internal("called twice")));
        let stream = request.into_inner();
        let reservation = self.1.clone();
        let responses = async move {
            let (incoming, app) = serving?;
            Ok(tonic::Response::new(
                match incoming.serve(GrpcCallBody { app, stream, load: reservation }).await? {
                    CallResponse::Unary(response) if response.len() > MESSAGE_BYTES => {
                        return large_response(response);
                    }
                    CallResponse::Unary(response) => stream::iter([Ok(response)]).boxed(),
                    CallResponse::Stream(responses) => responses,
                },
            ))
        };
        responses.boxed()
    }
}

struct GrpcCallBody {
    app: App,
    stream: Streaming<Bytes>,
    load: BodyReservation,
}

impl CallBody for GrpcCallBody {
    async fn single_message(mut self) -> GrpcResult<Bytes> {
        match tokio::time::timeout(self.app.config.body_timeout.as_duration(), self.stream.next()).await {
            Ok(Some(first)) => {
                self.load.count_decompressed(&self.app, first.map_err(|status| too_large(&self.app, status))?)
            }
            Ok(None) => Err(Status::internal("the request has no message")),
            Err(_) => {
                Err(Status::deadline_exceeded("timed out waiting for the request message (--body-timeout)"))
            }
        }
    }

    fn reservation(&self) -> &BodyReservation {
        &self.load
    }

    fn message_stream(self) -> EncodedRequests {
        let Self { app, stream, load: reservation } = self;
        stream.map_err(move |status| too_large(&app, status)).inspect(move |_| reservation.clear()).boxed()
    }
}

/// Rewords tonic's error for an oversized message to match other gRPC servers.
fn too_large(app: &App, status: Status) -> Status {
    let limit = RequestLimits::of(app).message_bytes();
    let bytes = status.message().split(' ').find_map(|word| word.parse().ok());
    bytes
        .filter(|_| status.code() == Code::OutOfRange)
        .map_or(status, |bytes| errors::message_too_large(bytes, limit))
}

/// A codec that passes messages through as bytes.
#[derive(Clone, Copy)]
struct RawCodec;

impl RawCodec {
    /// Small initial buffers, because most messages are short and each call allocates its own.
    fn buffers() -> BufferSettings {
        BufferSettings::new(512, 32 * 1024)
    }
}

impl Codec for RawCodec {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for RawCodec {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, out: &mut EncodeBuf<'_>) -> GrpcResult<()> {
        out.put_slice(&message);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        Self::buffers()
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> GrpcResult<Option<Bytes>> {
        Ok(Some(message.copy_to_bytes(message.remaining())))
    }

    fn buffer_settings(&self) -> BufferSettings {
        Self::buffers()
    }
}
