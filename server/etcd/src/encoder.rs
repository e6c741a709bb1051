//! Encodes the responses of a v3 call. A large one first waits for room in the node's memory.

use coracle_app::App;
use coracle_app::request::body_budget::SMALL;
use coracle_app::request::objects::aside;
use futures::future::{Either, ready};
use futures::{Stream, StreamExt, TryStreamExt};

use crate::call::{EncodedResponses, GrpcResult, MessageEncoding, OrStatus};
use crate::wire::{MESSAGE_BYTES, Message};

#[derive(Clone)]
pub struct ResponseEncoder {
    pub app: App,
    pub encoding: MessageEncoding,
    /// Whether the call may fail for lack of room. The result of a write is sent in any case.
    pub is_retryable: bool,
}

impl ResponseEncoder {
    /// Encodes the only response. A large one is encoded on another thread, because a range can return all the data.
    pub async fn response<M: Message>(self, message: M) -> GrpcResult<Vec<u8>> {
        let Self { app, encoding, is_retryable } = self;
        let bytes = encoding.written_bytes(&message);
        let room = app.await_room(bytes).await;
        if is_retryable {
            room.or_status()?;
        }

        if bytes <= MESSAGE_BYTES {
            return Ok(encoding.write(&message));
        }
        Ok(Box::pin(aside(move || encoding.write(&message))).await)
    }

    pub fn stream<M: Message>(
        self,
        messages: impl Stream<Item = GrpcResult<M>> + Send + 'static,
    ) -> EncodedResponses {
        let encode = move |message: M| match self.encoding.written_bytes(&message) {
            ..=SMALL => Either::Left(ready(Ok(self.encoding.write(&message)))),
            bytes => Either::Right(Box::pin(self.clone().large_message(message, bytes))),
        };
        messages.and_then(encode).boxed()
    }

    /// Encodes a message of a stream once there is room, which the connection then takes. A stream does not fail for
    /// lack of room.
    async fn large_message<M: Message>(self, message: M, bytes: usize) -> GrpcResult<Vec<u8>> {
        let _room = self.app.body_budget.wait_for_room(bytes, self.app.deadline()).await;
        Ok(self.encoding.write(&message))
    }
}
