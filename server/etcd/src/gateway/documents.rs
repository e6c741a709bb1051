//! Splits a streamed body into JSON objects, yielding each as soon as it is complete. Each byte is scanned once.

use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt, stream};
use tonic::Status;

use crate::call::GrpcResult;
use crate::errors;
use crate::request_body::BODY_BYTES;

pub fn split(chunks: impl Stream<Item = GrpcResult<Bytes>> + Unpin) -> impl Stream<Item = GrpcResult<Bytes>> {
    stream::try_unfold((chunks, JsonSplitter::default()), |(mut chunks, mut splitter)| async move {
        loop {
            if let Some(document) = splitter.next()? {
                return Ok(Some((document, (chunks, splitter))));
            }
            match chunks.next().await {
                Some(chunk) => splitter.bytes.extend_from_slice(&chunk?),
                None if splitter.depth == 0 => return Ok(None),
                None => {
                    return Err(Status::invalid_argument(
                        "the request body ends in the middle of a JSON object",
                    ));
                }
            }
        }
    })
}

#[derive(Default)]
struct JsonSplitter {
    bytes: BytesMut,
    /// The length of the prefix of `bytes` that has been scanned.
    scanned: usize,
    depth: usize,
    in_string: bool,
    is_escaped: bool,
}

impl JsonSplitter {
    fn next(&mut self) -> GrpcResult<Option<Bytes>> {
        while let Some(&byte) = self.bytes.get(self.scanned) {
            self.scanned += 1;
            match byte {
                _ if self.scanned > BODY_BYTES => return Err(errors::invalid("request is too large")),
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' if self.in_string => self.is_escaped = true,
                b'"' if self.depth > 0 => self.in_string = !self.in_string,
                _ if self.in_string => {}
                b'{' => self.depth += 1,
                b'}' if self.depth > 1 => self.depth -= 1,
                b'}' if self.depth == 1 => {
                    self.depth = 0;
                    return Ok(Some(self.bytes.split_to(std::mem::take(&mut self.scanned)).freeze()));
                }
                _ if self.depth > 0 || byte.is_ascii_whitespace() => {}
                _ => {
                    return Err(Status::invalid_argument(
                        "the request body is not a sequence of JSON objects",
                    ));
                }
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use serde_json::{Value, json};

    use super::*;

    fn read(body: &[u8], chunk: usize) -> Vec<GrpcResult<Bytes>> {
        let chunks = body.chunks(chunk).map(|chunk| Ok(Bytes::copy_from_slice(chunk)));
        split(stream::iter(chunks)).collect().now_or_never().unwrap()
    }

    #[test]
    fn chunk_boundaries_do_not_change_the_documents() {
        let documents = [json!({"a": "}{\"\\", "b": [{"c": {}}]}), json!({}), json!({"\\\"}": "\u{e9}"})];
        let body = format!(" {}\r\n{}{}\n", documents[0], documents[1], documents[2]);
        for chunk in 1..=body.len() {
            let parse = |bytes: GrpcResult<Bytes>| serde_json::from_slice::<Value>(&bytes.unwrap()).unwrap();
            assert_eq!(read(body.as_bytes(), chunk).into_iter().map(parse).collect::<Vec<_>>(), documents);
        }
    }

    /// Covers all short bodies of significant bytes. Valid JSON is split as by `serde_json`, and no byte is silently
    /// lost.
    #[test]
    fn every_body_is_split_completely_or_rejected() {
        const BYTES: &[u8] = b"{}\"\\: a";
        for length in 1..=6 {
            for number in 0..BYTES.len().pow(length) {
                let body: Vec<u8> =
                    (0..length).map(|place| BYTES[number / BYTES.len().pow(place) % BYTES.len()]).collect();
                let found: GrpcResult<Vec<Bytes>> = read(&body, 2).into_iter().collect();
                let parsed: Result<Vec<Value>, _> =
                    serde_json::Deserializer::from_slice(&body).into_iter().collect();
                if let Some(objects) = parsed.ok().filter(|all| all.iter().all(Value::is_object)) {
                    assert_eq!(found.as_ref().unwrap().len(), objects.len(), "{}", body.escape_ascii());
                }
                assert!(
                    found.is_err() || found.unwrap().concat() == body.trim_ascii_end(),
                    "{}",
                    body.escape_ascii()
                );
            }
        }
    }
}
