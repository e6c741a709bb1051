//! The gRPC transport.
//!
//! tonic only frames the messages. They pass through it as bytes, so that it is compiled once for all methods.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use coracle_app::App;
use coracle_app::access::Visitor;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use http_body::Frame;
use http_body_util::{BodyExt, BodyStream, StreamBody};
use tonic::codec::{BufferSettings, Codec, CompressionEncoding, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::server::{Grpc, StreamingService};
use tonic::{Code, Status, Streaming};

use crate::call::{Answer, Dialect, MESSAGE_BYTES};
use crate::errors;
use crate::intake::Load;
use crate::message::{Request, Response};
use crate::methods::{Answers, Method, Requests};
use crate::serve::{Arrival, Input, Served};

pub async fn answer(
    app: App,
    visitor: Arc<Visitor>,
    method: Option<&'static Method>,
    request: Request,
) -> Response {
    let unknown = || Status::unimplemented(format!("unknown method {}", request.uri().path()));
    let serving = method.ok_or_else(unknown).map(|method| {
        (Arrival::new(app.clone(), visitor, method, Dialect::Protobuf, request.headers()), app)
    });
    let mut grpc =
        Grpc::new(Raw).accept_compressed(CompressionEncoding::Gzip).max_decoding_message_size(MESSAGE_BYTES);
    let response = grpc.streaming(Service(Some(serving), request.body().load.clone()), request).await;
    let failure =
        Status::from_header_map(response.headers()).map(|status| errors::http_status(status.code()));
    let (mut head, body) = response.into_parts();
    let body = match head.extensions.remove::<Large>() {
        Some(Large(frames)) => {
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
struct Large([Bytes; 2]);

fn large(message: Vec<u8>) -> Answer<tonic::Response<Answers>> {
    let too_long = |_| {
        let bytes = message.len();
        Status::resource_exhausted(format!(
            "coracle: the response exceeds the maximum of 4 GiB; set a limit on the range bytes={bytes}"
        ))
    };
    // The gRPC message prefix: a zero byte for "not compressed", then the length.
    let prefix = [&[0][..], &u32::try_from(message.len()).map_err(too_long)?.to_be_bytes()].concat();
    let mut response = tonic::Response::new(stream::empty().boxed());
    response.extensions_mut().insert(Large([prefix.into(), message.into()]));
    Ok(response)
}

/// A tonic service for a single call. It holds the call, or the error that rejects it.
struct Service(Option<Answer<(Arrival, App)>>, Load);

impl StreamingService<Bytes> for Service {
    type Response = Vec<u8>;
    type ResponseStream = Answers;
    type Future = BoxFuture<'static, Answer<tonic::Response<Answers>>>;

    fn call(&mut self, request: tonic::Request<Streaming<Bytes>>) -> Self::Future {
        let serving = self.0.take().unwrap_or_else(|| Err(Status::internal("called twice")));
        let (stream, load) = (request.into_inner(), self.1.clone());
        let answers = async move {
            let (arrival, app) = serving?;
            Ok(tonic::Response::new(match arrival.serve(Messages { app, stream, load }).await? {
                Served::One(answer) if answer.len() > MESSAGE_BYTES => return large(answer),
                Served::One(answer) => stream::iter([Ok(answer)]).boxed(),
                Served::Stream(answers) => answers,
            }))
        };
        answers.boxed()
    }
}

struct Messages {
    app: App,
    stream: Streaming<Bytes>,
    load: Load,
}

impl Input for Messages {
    async fn one(mut self) -> Answer<Bytes> {
        match tokio::time::timeout(self.app.config.body_timeout.as_duration(), self.stream.next()).await {
            Ok(Some(first)) => self.load.unpacked(&self.app, first.map_err(too_large)?),
            Ok(None) => Err(Status::internal("the request has no message")),
            Err(_) => {
                Err(Status::deadline_exceeded("timed out waiting for the request message (--body-timeout)"))
            }
        }
    }

    fn load(&self) -> &Load {
        &self.load
    }

    fn all(self) -> Requests {
        let Self { stream, load, .. } = self;
        stream.map_err(too_large).inspect(move |_| load.clear()).boxed()
    }
}

/// Rewords tonic's error for an oversized message to match other gRPC servers.
fn too_large(status: Status) -> Status {
    let bytes = status.message().split(' ').find_map(|word| word.parse().ok());
    bytes.filter(|_| status.code() == Code::OutOfRange).map_or(status, errors::too_long)
}

/// A codec that passes messages through as bytes.
#[derive(Clone, Copy)]
struct Raw;

impl Raw {
    /// Small initial buffers, because most messages are short and each call allocates its own.
    fn buffers() -> BufferSettings {
        BufferSettings::new(512, 32 * 1024)
    }
}

impl Codec for Raw {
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

impl Encoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, out: &mut EncodeBuf<'_>) -> Answer<()> {
        out.put_slice(&message);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        Self::buffers()
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Answer<Option<Bytes>> {
        Ok(Some(message.copy_to_bytes(message.remaining())))
    }

    fn buffer_settings(&self) -> BufferSettings {
        Self::buffers()
    }
}
