//! Parses a `/v2/keys` request. Options are validated in etcd's order, even those that the HTTP method does not use.

use coracle_app::v2::{Read, Wait};
use coracle_recipes::v2::{Compare, DEPTH, Operation, PATH_BYTES, Path, Removal, Verb, Write};
use coracle_store::Millis;
use http::Method;

use super::error::{Code, Error};
use super::form::{Form, unescaped};

#[derive(Debug)]
pub enum Asked {
    Read(Read),
    Wait(Wait),
    /// The flag is `noValueOnSuccess`: the response omits the nodes.
    Change(Operation, bool),
}

/// Parses a request. `key` is the path after `/v2/keys`.
pub fn asked(method: &Method, key: &str, form: &Form) -> Result<Asked, Error> {
    let path = path(key)?;
    let modified = form.number("prevIndex", Code::NoIndex)?.filter(|index| *index > 0);
    let from = form.number("waitIndex", Code::NoIndex)?.filter(|index| *index > 0);
    let recursive = form.flag("recursive")?;
    // Lists are always sorted.
    form.flag("sorted")?;
    let waits = form.flag("wait")?;
    let is_directory = form.flag("dir")?;
    let quorum = form.flag("quorum")?;
    let is_stream = form.flag("stream")?;
    if waits && method != Method::GET {
        return Err(Error::new(Code::InvalidField, r#""wait" can only be used with GET requests"#));
    }
    let expected = form.bytes("prevValue");
    if expected.is_some_and(<[u8]>::is_empty) {
        return Err(Error::new(Code::NoPreviousValue, r#""prevValue" cannot be empty"#));
    }
    let is_terse = form.flag("noValueOnSuccess")?;
    let ttl = if form.bytes("ttl") == Some(b"") { None } else { form.number("ttl", Code::NoTtl)? };
    let exists = form.truth("prevExist")?;
    let is_refresh = form.flag("refresh")?;
    let value = form.bytes("value").unwrap_or_default();
    if is_refresh && !value.is_empty() {
        return Err(Error::new(Code::RefreshWithValue, "A value was provided on a refresh"));
    }
    if is_refresh && ttl.is_none() {
        return Err(Error::new(Code::RefreshWithoutTtl, "No TTL value set"));
    }

    let ttl = ttl.map(|seconds| Millis(seconds.saturating_mul(1_000)));
    let write = Write { value: value.into(), is_directory, ttl, is_refresh };
    let compares = expected.is_some() || modified.is_some();
    let compare = Compare { value: expected.map(Into::into), modified };
    let verb = match *method {
        Method::PUT if exists == Some(false) => Verb::Create(write),
        Method::PUT if compares => Verb::CompareAndSwap(write, compare),
        Method::PUT if exists == Some(true) => Verb::Update(write),
        Method::PUT => Verb::Set(write),
        Method::POST => Verb::Append(write),
        Method::DELETE if compares => Verb::CompareAndDelete(compare),
        Method::DELETE if recursive => Verb::Delete(Removal::Tree),
        Method::DELETE if is_directory => Verb::Delete(Removal::EmptyDirectory),
        Method::DELETE => Verb::Delete(Removal::Value),
        _ if waits => return Ok(Asked::Wait(Wait { path, recursive, from, is_stream })),
        _ => return Ok(Asked::Read(Read { path, recursive, quorum })),
    };
    Ok(Asked::Change(Operation { path, verb }, is_terse))
}

fn path(key: &str) -> Result<Path, Error> {
    let bytes = unescaped(key.as_bytes())?;
    let text = str::from_utf8(&bytes).map_err(|_| Error::new(Code::InvalidField, "the key is not UTF-8"))?;
    let path = Path::new(text);
    for (limit, max, actual) in
        [("key_bytes", PATH_BYTES, path.as_str().len()), ("key_depth", DEPTH, path.depth())]
    {
        if actual > max {
            return Err(coracle_app::refusal::too_large(limit, max as u64, Some(actual as u64)).into());
        }
    }
    Ok(path)
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;
    use rand::{Rng, SeedableRng};

    use super::*;

    /// Any input is parsed or rejected without a panic, and an escaped value is decoded to its original bytes.
    #[test]
    fn any_bytes_are_read_or_refused() {
        let words = "value ttl wait prevValue dir refresh true 1 = = & & % %2 %2F %00 %ff + ; / . .. _ é";
        let words: Vec<&str> = words.split(' ').collect();
        let mut random = StdRng::seed_from_u64(2);
        let (mut understood, mut refused) = (0, 0);
        for _ in 0..20_000 {
            let mut text =
                || (0..random.random_range(0..8)).map(|_| *words.choose(&mut random).unwrap()).collect();
            let (key, query): (String, String) = (text(), text());
            let value: Vec<u8> = (0..random.random_range(0..6)).map(|_| random.random()).collect();
            let escaped = percent_encoding::percent_encode(&value, percent_encoding::NON_ALPHANUMERIC);
            let mut form = Form::default();
            form.read(format!("value={escaped}").as_bytes()).unwrap();
            match form.read(query.as_bytes()).and_then(|()| asked(&Method::PUT, &key, &form)) {
                Ok(Asked::Change(Operation { path, verb }, _)) => {
                    let (Verb::Set(write) | Verb::CompareAndSwap(write, _)) = verb else {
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
        assert!(understood > 2_000 && refused > 2_000, "{understood} {refused}");
    }
}
