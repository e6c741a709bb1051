//! Parses a `/v2/keys` request. Options are validated in etcd's order, even those that the HTTP method does not use.

use coracle_app::etcd_v2::{V2ReadRequest, V2WaitRequest};
use coracle_recipes::etcd_v2::{
    Compare, DeleteScope, MAX_DEPTH, MAX_PATH_BYTES, Operation, Path, TreeOperation, Write,
};
use coracle_store::Millis;
use http::Method;

use super::error::{Error, V2ErrorCode};
use super::form::{FormOptions, decode_percent};

#[derive(Debug)]
pub enum KeysRequest {
    Read(V2ReadRequest),
    Wait(V2WaitRequest),
    /// `omits_nodes` is `noValueOnSuccess`.
    Change {
        operation: Operation,
        omits_nodes: bool,
    },
}

/// Parses a request. `key` is the path after `/v2/keys`.
pub fn parse(method: &Method, key: &str, form: &FormOptions) -> Result<KeysRequest, Error> {
    let path = path(key)?;
    let modified = form.number("prevIndex", V2ErrorCode::InvalidIndex)?.filter(|index| *index > 0);
    let from = form.number("waitIndex", V2ErrorCode::InvalidIndex)?.filter(|index| *index > 0);
    let recursive = form.flag("recursive")?;
    // Lists are always sorted.
    form.flag("sorted")?;
    let waits = form.flag("wait")?;
    let is_directory = form.flag("dir")?;
    let quorum = form.flag("quorum")?;
    let is_stream = form.flag("stream")?;
    if waits && method != Method::GET {
        return Err(Error::new(V2ErrorCode::InvalidField, r#""wait" can only be used with GET requests"#));
    }
    let expected = form.bytes("prevValue");
    if expected.is_some_and(<[u8]>::is_empty) {
        return Err(Error::new(V2ErrorCode::NoPreviousValue, r#""prevValue" cannot be empty"#));
    }
    let omits_nodes = form.flag("noValueOnSuccess")?;
    let ttl =
        if form.bytes("ttl") == Some(b"") { None } else { form.number("ttl", V2ErrorCode::InvalidTtl)? };
    let exists = form.optional_bool("prevExist")?;
    let is_refresh = form.flag("refresh")?;
    let value = form.bytes("value").unwrap_or_default();
    if is_refresh && !value.is_empty() {
        return Err(Error::new(V2ErrorCode::RefreshWithValue, "A value was provided on a refresh"));
    }
    if is_refresh && ttl.is_none() {
        return Err(Error::new(V2ErrorCode::RefreshWithoutTtl, "No TTL value set"));
    }

    let ttl = ttl.map(|seconds| Millis(seconds.saturating_mul(1_000)));
    let write = Write { value: value.into(), is_directory, ttl, is_refresh };
    let compares = expected.is_some() || modified.is_some();
    let compare = Compare { value: expected.map(Into::into), modified };
    let verb = match *method {
        Method::PUT if exists == Some(false) => TreeOperation::Create(write),
        Method::PUT if compares => TreeOperation::CompareAndSwap(write, compare),
        Method::PUT if exists == Some(true) => TreeOperation::Update(write),
        Method::PUT => TreeOperation::Set(write),
        Method::POST => TreeOperation::Append(write),
        Method::DELETE if compares => TreeOperation::CompareAndDelete(compare),
        Method::DELETE if recursive => TreeOperation::Delete(DeleteScope::Tree),
        Method::DELETE if is_directory => TreeOperation::Delete(DeleteScope::EmptyDirectory),
        Method::DELETE => TreeOperation::Delete(DeleteScope::Value),
        _ if waits => return Ok(KeysRequest::Wait(V2WaitRequest { path, recursive, from, is_stream })),
        _ => return Ok(KeysRequest::Read(V2ReadRequest { path, recursive, quorum })),
    };
    Ok(KeysRequest::Change { operation: Operation { path, verb }, omits_nodes })
}

fn path(key: &str) -> Result<Path, Error> {
    let bytes = decode_percent(key.as_bytes())?;
    let text =
        str::from_utf8(&bytes).map_err(|_| Error::new(V2ErrorCode::InvalidField, "the key is not UTF-8"))?;
    let path = Path::new(text);
    for (limit, max, actual) in
        [("key_bytes", MAX_PATH_BYTES, path.as_str().len()), ("key_depth", MAX_DEPTH, path.depth())]
    {
        if actual > max {
            return Err(
                coracle_app::error::rejection::too_large(limit, max as u64, Some(actual as u64)).into()
            );
        }
    }
    Ok(path)
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;
    use rand::{RngExt, SeedableRng};

    use super::*;

    /// Any input is parsed or rejected without a panic, and an escaped value is decoded to its original bytes.
    #[test]
    fn arbitrary_input_is_parsed_or_rejected() {
        let words = "value ttl wait prevValue dir refresh true 1 = = & & % %2 %2F %00 %ff + ; / . .. _ é";
        let words: Vec<&str> = words.split(' ').collect();
        let mut random = StdRng::seed_from_u64(2);
        let mut understood = 0;
        let mut refused = 0;
        for _ in 0..20_000 {
            let mut text =
                || (0..random.random_range(0..8)).map(|_| *words.choose(&mut random).unwrap()).collect();
            let key: String = text();
            let query: String = text();
            let value: Vec<u8> = (0..random.random_range(0..6)).map(|_| random.random()).collect();
            let escaped = percent_encoding::percent_encode(&value, percent_encoding::NON_ALPHANUMERIC);
            let mut form = FormOptions::default();
            form.read(format!("value={escaped}").as_bytes()).unwrap();
            match form.read(query.as_bytes()).and_then(|()| parse(&Method::PUT, &key, &form)) {
                Ok(KeysRequest::Change { operation: Operation { path, verb }, .. }) => {
                    let (TreeOperation::Set(write) | TreeOperation::CompareAndSwap(write, _)) = verb else {
                        panic!("{verb:?}")
                    };
                    assert_eq!(*write.value, value, "{query}");
                    assert_eq!(Path::new(path.as_str()), path, "{key}");
                    understood += 1;
                }
                Ok(other) => panic!("{other:?}"),
                Err(_) => refused += 1,
            }
        }
        assert!(understood > 2_000, "{understood} {refused}");
        assert!(refused > 2_000, "{understood} {refused}");
    }
}
