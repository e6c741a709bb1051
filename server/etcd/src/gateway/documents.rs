//! Splits a streamed body into JSON objects, yielding each as soon as it is complete. Each byte is scanned once.

use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt, stream};
use tonic::Status;

use crate::call::Answer;
use crate::errors;
use crate::message::BODY_BYTES;

pub fn split(pieces: impl Stream<Item = Answer<Bytes>> + Unpin) -> impl Stream<Item = Answer<Bytes>> {
    stream::try_unfold((pieces, Splitter::default()), |(mut pieces, mut splitter)| async move {
        loop {
            if let Some(document) = splitter.next()? {
                return Ok(Some((document, (pieces, splitter))));
            }
            match pieces.next().await {
                Some(piece) => splitter.bytes.extend_from_slice(&piece?),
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
struct Splitter {
    bytes: BytesMut,
    /// The length of the prefix of `bytes` that has been scanned.
    seen: usize,
    depth: usize,
    in_text: bool,
    is_escaped: bool,
}

impl Splitter {
    fn next(&mut self) -> Answer<Option<Bytes>> {
        while let Some(&byte) = self.bytes.get(self.seen) {
            self.seen += 1;
            match byte {
                _ if self.seen > BODY_BYTES => return Err(errors::invalid("request is too large")),
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' if self.in_text => self.is_escaped = true,
                b'"' if self.depth > 0 => self.in_text = !self.in_text,
                _ if self.in_text => {}
                b'{' => self.depth += 1,
                b'}' if self.depth > 1 => self.depth -= 1,
                b'}' if self.depth == 1 => {
                    self.depth = 0;
                    return Ok(Some(self.bytes.split_to(std::mem::take(&mut self.seen)).freeze()));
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

    fn read(body: &[u8], piece: usize) -> Vec<Answer<Bytes>> {
        let pieces = body.chunks(piece).map(|piece| Ok(Bytes::copy_from_slice(piece)));
        split(stream::iter(pieces)).collect().now_or_never().unwrap()
    }

    #[test]
    fn documents_are_the_same_wherever_the_body_is_cut() {
        let documents = [json!({"a": "}{\"\\", "b": [{"c": {}}]}), json!({}), json!({"\\\"}": "\u{e9}"})];
        let body = format!(" {}\r\n{}{}\n", documents[0], documents[1], documents[2]);
        for piece in 1..=body.len() {
            let parse = |bytes: Answer<Bytes>| serde_json::from_slice::<Value>(&bytes.unwrap()).unwrap();
            assert_eq!(read(body.as_bytes(), piece).into_iter().map(parse).collect::<Vec<_>>(), documents);
        }
    }

    /// Covers all short bodies of significant bytes. Valid JSON is split as by `serde_json`, and no byte is silently
    /// lost.
    #[test]
    fn every_body_is_split_whole_or_refused() {
        const BYTES: &[u8] = b"{}\"\\: a";
        for length in 1..=6 {
            for number in 0..BYTES.len().pow(length) {
                let body: Vec<u8> =
                    (0..length).map(|place| BYTES[number / BYTES.len().pow(place) % BYTES.len()]).collect();
                let found: Answer<Vec<Bytes>> = read(&body, 2).into_iter().collect();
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
