//! Parses query strings. Unknown and repeated parameters are errors, and values stay bytes until a field asks for a
//! type.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use coracle_api::{ErrorCode, Problem, Span};
use http::Uri;
use http::uri::PathAndQuery;
use percent_encoding::percent_decode;

use crate::response::problem::{HandlerResult, HttpError, bad_query};

/// A query with more parameters than this is rejected. It fits a full batch of 100 `acks` and all other parameters.
const MAX_PARAMETERS: usize = 128;
/// Initial capacity of [`QueryString::known`], enough for most handlers.
const KNOWN_CAPACITY: usize = 16;

/// Parameters that may be given more than once. If a handler reads only one of them, [`QueryString::finish`] rejects the rest.
const REPEATED: &[&str] = &["if_held", "tag", "exclude", "receipt", "acks", "id", "reset"];

/// The query string of a request. Extractors consume parameters by name, and [`QueryString::finish`] rejects any that are left,
/// so that a typo is never silently ignored.
#[derive(Debug, Clone, Default)]
pub struct QueryString {
    target: Option<PathAndQuery>,
    params: Vec<QueryPair>,
    /// The names that the handler has looked up, listed in the error for an unknown parameter. Empty if the request has
    /// no parameters.
    known: Vec<Cow<'static, str>>,
    /// Whether the handler has read the conditions of `If-Match` and `If-None-Match`.
    pub has_read_entity_tags: bool,
}

#[derive(Debug, Clone)]
struct QueryPair {
    name: Cow<'static, str>,
    /// Range of the raw value in the query.
    value: std::ops::Range<usize>,
    /// Written without `=`.
    bare: bool,
    consumed: bool,
}

impl QueryString {
    /// # Errors
    /// Fails on too many parameters, on an invalid percent-escape, or on a duplicate that is not in [`REPEATED`].
    pub fn parse(uri: &Uri) -> HandlerResult<Self> {
        let Some(text) = uri.query() else { return Ok(Self::default()) };

        let mut params: Vec<QueryPair> = Vec::new();
        let mut start = 0;
        for part in text.split('&') {
            let end = start + part.len();
            if !part.is_empty() {
                if params.len() == MAX_PARAMETERS {
                    let detail = format!("too many parameters max={MAX_PARAMETERS}");
                    return Err(Problem::from_code(ErrorCode::InvalidArgument, detail)
                        .with("max", MAX_PARAMETERS)
                        .into());
                }

                let split = part.find('=').unwrap_or(part.len());
                let name = decode_name(&part[..split])?;
                check_escapes(part).map_err(|detail| bad_query(&name, detail))?;
                if !REPEATED.contains(&&*name) && params.iter().any(|p| p.name == name) {
                    return Err(bad_query(&name, "must not be repeated"));
                }
                params.push(QueryPair {
                    name,
                    value: (start + split + 1).min(end)..end,
                    bare: split == part.len(),
                    consumed: false,
                });
            }
            start = end + 1;
        }

        let known = Vec::with_capacity(KNOWN_CAPACITY);
        Ok(Self { target: uri.path_and_query().cloned(), params, known, has_read_entity_tags: false })
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.params.is_empty()
    }

    /// Whether one of these parameters was given.
    #[inline]
    pub fn has(&self, names: &[&str]) -> bool {
        self.params.iter().any(|param| names.contains(&&*param.name))
    }

    /// The decoded value of a parameter; `None` if it was not given.
    pub fn bytes(&mut self, name: &'static str) -> Option<Vec<u8>> {
        self.take(name).map(Cow::into_owned)
    }

    /// Returns a parameter's value as text without consuming it.
    pub fn peek(&self, name: &str) -> Option<String> {
        Some(String::from_utf8_lossy(&self.peek_bytes(name)?).into_owned())
    }

    pub fn peek_bytes(&self, name: &str) -> Option<Cow<'_, [u8]>> {
        let param = self.params.iter().find(|param| param.name == name)?;
        Some(decode(&query_string(self.target.as_ref())[param.value.clone()]))
    }

    /// Records a name that the handler accepts, for the error about an unknown parameter.
    #[inline]
    pub fn record_known(&mut self, name: impl Into<Cow<'static, str>>) {
        if !self.params.is_empty() {
            self.known.push(name.into());
        }
    }

    fn take(&mut self, name: &'static str) -> Option<Cow<'_, [u8]>> {
        self.record_known(name);
        let query = query_string(self.target.as_ref());
        let param = self.params.iter_mut().find(|p| !p.consumed && p.name == name)?;
        param.consumed = true;
        Some(decode(&query[param.value.clone()]))
    }

    /// Consumes a parameter as text.
    pub fn text(&mut self, name: &'static str) -> HandlerResult<Option<String>> {
        let Some(bytes) = self.take(name) else { return Ok(None) };
        String::from_utf8(bytes.into_owned()).map(Some).map_err(|_| bad_query(name, "must be valid UTF-8"))
    }

    /// Consumes all values of a repeatable parameter, in order.
    pub fn texts(&mut self, name: &'static str) -> HandlerResult<Vec<String>> {
        std::iter::from_fn(|| self.text(name).transpose()).collect()
    }

    /// Consumes the parameters whose names start with `prefix`, and strips it: `meta.zone=east` gives
    /// `("zone", "east")`.
    pub fn with_prefix(&mut self, prefix: &str) -> HandlerResult<Vec<(String, String)>> {
        self.record_known(format!("{prefix}*"));
        let query = query_string(self.target.as_ref());
        let mut found = Vec::new();
        for param in self.params.iter_mut().filter(|p| !p.consumed && p.name.starts_with(prefix)) {
            param.consumed = true;
            let value = String::from_utf8(decode(&query[param.value.clone()]).into_owned());
            let value = value.map_err(|_| bad_query(&param.name, "must be valid UTF-8"))?;
            found.push((param.name[prefix.len()..].to_owned(), value));
        }
        Ok(found)
    }

    /// Returns a boolean without consuming it. An invalid value is true until [`Self::flag`] rejects it.
    pub fn peek_flag(&self, name: &str) -> Option<bool> {
        Some(boolean(&self.peek_bytes(name)?).unwrap_or(true))
    }

    /// Consumes a boolean. `?name`, `?name=true` and `?name=1` are true; `false` and `0` are false. Case is
    /// ignored, because Python writes `True`.
    ///
    /// # Errors
    /// Fails on any other value. That includes `?name=`, which usually comes from an unset shell variable.
    pub fn flag(&mut self, name: &'static str) -> HandlerResult<Option<bool>> {
        let is_bare = self.params.iter().any(|param| param.bare && param.name == name);
        match self.take(name).as_deref() {
            None => Ok(None),
            Some(b"") if !is_bare => Err(bad_query(name, "must be true or false, not empty")),
            Some(b"") => Ok(Some(true)),
            Some(text) => boolean(text).map(Some).ok_or_else(|| bad_query(name, "must be true or false")),
        }
    }

    /// Consumes an unsigned integer.
    pub fn number(&mut self, name: &'static str, range: RangeInclusive<u64>) -> HandlerResult<Option<u64>> {
        let Some(bytes) = self.take(name) else { return Ok(None) };
        number(&bytes, &range).map(Some).ok_or_else(|| out_of_range(name, &range))
    }

    /// Consumes a signed integer.
    pub fn integer(&mut self, name: &'static str, range: RangeInclusive<i64>) -> HandlerResult<Option<i64>> {
        let Some(bytes) = self.take(name) else { return Ok(None) };
        integer(&bytes).filter(|it| range.contains(it)).map(Some).ok_or_else(|| out_of_range(name, &range))
    }

    /// Consumes a duration.
    pub fn span(&mut self, name: &'static str, range: RangeInclusive<Span>) -> HandlerResult<Option<Span>> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        span(name, &text, &range).map(Some)
    }

    /// Consumes a parameter whose value is one of `words`, and returns its index.
    pub fn one_of(&mut self, name: &'static str, words: &[&str]) -> HandlerResult<Option<usize>> {
        let Some(bytes) = self.take(name) else { return Ok(None) };
        let found = words.iter().position(|word| word.as_bytes() == &*bytes);
        found.map(Some).ok_or_else(|| bad_query(name, format!("must be one of {}", words.join(", "))))
    }

    /// Like [`Self::finish`], for a handler that finds out from the state that it accepts only these parameters.
    pub fn accept_only(&mut self, names: &[&'static str]) -> HandlerResult<()> {
        self.known = names.iter().map(|name| Cow::Borrowed(*name)).collect();
        self.params.iter_mut().for_each(|param| param.consumed = names.contains(&&*param.name));
        self.finish()
    }

    /// Ends parsing.
    ///
    /// # Errors
    /// Fails with `unknown_parameter` if a parameter has not been consumed.
    pub fn finish(&self) -> HandlerResult<()> {
        match self.params.iter().find(|p| !p.consumed) {
            None => Ok(()),
            Some(param) if self.params.iter().any(|p| p.consumed && p.name == param.name) => {
                Err(bad_query(&param.name, "must not be repeated"))
            }
            Some(param) => Err(Problem::from_code(
                ErrorCode::UnknownParameter,
                format!("unknown query parameter for this request name={}", param.name),
            )
            .with("name", &param.name)
            .with("known", self.known.iter().collect::<BTreeSet<_>>())
            .into()),
        }
    }

    /// Returns all parameters that an idempotent retry must repeat, sorted by name. `values` affects only the response.
    pub fn canonical(&self) -> Vec<(&str, &str)> {
        let query = query_string(self.target.as_ref());
        let mut all: Vec<_> = self
            .params
            .iter()
            .filter(|p| p.name != "idempotency_key" && p.name != "values")
            .map(|p| (&*p.name, &query[p.value.clone()]))
            .collect();
        all.sort_unstable();
        all
    }
}

fn boolean(text: &[u8]) -> Option<bool> {
    let is = |word: &[u8], digit: &[u8]| text.eq_ignore_ascii_case(word) || text == digit;
    if is(b"true", b"1") { Some(true) } else { is(b"false", b"0").then_some(false) }
}

/// Parses `text` as the duration of the parameter `name`.
pub fn span(name: &str, text: &str, range: &RangeInclusive<Span>) -> HandlerResult<Span> {
    let span: Span = text.parse().map_err(|e: coracle_api::InvalidSpan| bad_query(name, e.to_string()))?;
    if range.contains(&span) {
        Ok(span)
    } else {
        Err(bad_query(name, format!("out of range min={} max={} actual={span}", range.start(), range.end())))
    }
}

/// Parses decimal digits without a sign or whitespace. Returns `None` if the number is outside `range`.
pub fn number(text: &[u8], range: &RangeInclusive<u64>) -> Option<u64> {
    if text.is_empty() || text.len() > 20 || !text.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let number = std::str::from_utf8(text).ok()?.parse().ok()?;
    range.contains(&number).then_some(number)
}

/// Parses decimal digits with an optional minus sign. A plus sign and whitespace are invalid.
pub fn integer(text: &[u8]) -> Option<i64> {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    if digits.is_empty() || digits.len() > 19 || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    std::str::from_utf8(text).ok()?.parse().ok()
}

fn out_of_range(name: &str, range: &RangeInclusive<impl std::fmt::Display>) -> HttpError {
    bad_query(name, format!("must be an integer min={} max={}", range.start(), range.end()))
}

fn query_string(target: Option<&PathAndQuery>) -> &str {
    target.and_then(PathAndQuery::query).unwrap_or_default()
}

fn decode_name(raw: &str) -> HandlerResult<Cow<'static, str>> {
    // Common names need no decoding, and recognizing them saves an allocation each.
    const KNOWN: &[&str] =
        &["session", "consistency", "wait", "after", "ttl", "watch", "prefix", "limit", "cursor", "key"];
    if let Some(known) = KNOWN.iter().find(|k| **k == raw) {
        return Ok(Cow::Borrowed(known));
    }
    match String::from_utf8(decode(raw).into_owned()) {
        Ok(name) if name.len() <= 256 => Ok(Cow::Owned(name)),
        _ => Err(Problem::from_code(
            ErrorCode::InvalidArgument,
            "a parameter name must be UTF-8 and at most 256 bytes",
        )
        .into()),
    }
}

/// Checks that each `%` is followed by two hex digits.
pub fn check_escapes(raw: &str) -> Result<(), String> {
    if memchr::memchr(b'%', raw.as_bytes()).is_none() {
        return Ok(());
    }
    let is_whole = |rest: &&str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    match raw.split('%').skip(1).find(|rest| !is_whole(rest)) {
        Some(rest) => Err(format!("%{rest:.2} is not a valid percent-escape; write a percent sign as %25")),
        None => Ok(()),
    }
}

/// Percent-decoding, with `+` as a space.
fn decode(raw: &str) -> Cow<'_, [u8]> {
    if memchr::memchr2(b'+', b'%', raw.as_bytes()).is_none() {
        Cow::Borrowed(raw.as_bytes())
    } else if raw.contains('+') {
        let spaced: Vec<u8> = raw.bytes().map(|b| if b == b'+' { b' ' } else { b }).collect();
        Cow::Owned(percent_decode(&spaced).collect())
    } else {
        Cow::Owned(percent_decode(raw.as_bytes()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(query: &str) -> HandlerResult<QueryString> {
        QueryString::parse(&format!("/x?{query}").parse().unwrap())
    }

    fn detail<T: std::fmt::Debug>(answer: HandlerResult<T>) -> String {
        answer.unwrap_err().0.detail
    }

    #[test]
    fn values_are_decoded_and_consumed() {
        let mut query = parse("a=%00%ff&b=x+y%2B&keep&limit=7&empty=&mode=shared").unwrap();
        assert_eq!(query.bytes("a"), Some(vec![0, 0xff]));
        assert_eq!(query.text("b").unwrap().as_deref(), Some("x y+"));
        assert_eq!(query.flag("keep").unwrap(), Some(true));
        assert_eq!(query.number("limit", 1..=7).unwrap(), Some(7));
        assert_eq!(parse("d=-7").unwrap().integer("d", -7..=7).unwrap(), Some(-7));
        assert_eq!(query.text("empty").unwrap().as_deref(), Some(""));
        assert_eq!(query.one_of("mode", &["exclusive", "shared"]).unwrap(), Some(1));
        assert_eq!(query.text("absent").unwrap(), None);
        query.finish().unwrap();
    }

    #[test]
    fn bad_parameters_are_named() {
        assert!(detail(parse("a=1&a=2")).contains("must not be repeated in=query name=a"));
        assert!(parse("if_held=locks/a;token=1&if_held=locks/b;token=2").is_ok());
        let mut query = parse("whatch=1&n=8&m=-1&big=18446744073709551616&t=1x&f=maybe&u=%ff&w=x").unwrap();
        assert!(detail(query.number("n", 1..=7)).contains("min=1 max=7 in=query name=n"));
        assert!(detail(query.number("m", 0..=7)).contains("name=m"));
        assert!(detail(query.number("big", 0..=u64::MAX)).contains("name=big"));
        for bad in ["-8", "+1", "--1", "-", "", "1.0", "9223372036854775808", "0x1"] {
            let answer =
                parse(&format!("d={}", bad.replace('+', "%2B"))).unwrap().integer("d", -7..=i64::MAX);
            assert!(detail(answer).contains("min=-7"), "{bad}");
        }
        assert!(detail(query.span("t", Span::ZERO..=Span::MAX)).contains("name=t"));
        assert!(detail(query.flag("f")).contains("true or false"));
        assert!(detail(query.text("u")).contains("must be valid UTF-8"));
        assert!(detail(query.one_of("w", &["a", "b"])).contains("one of a, b"));
        let problem = query.finish().unwrap_err().0;
        assert_eq!(
            (problem.error_code(), &problem.extra["name"]),
            (ErrorCode::UnknownParameter, &"whatch".into())
        );
        assert_eq!(problem.extra["known"], serde_json::json!(["big", "f", "m", "n", "t", "u", "w"]));
    }

    #[test]
    fn at_most_128_parameters_are_accepted() {
        let many = |n: usize| (0..n).map(|i| format!("p{i}=1")).collect::<Vec<_>>().join("&");
        assert!(parse(&many(128)).is_ok());
        assert!(detail(parse(&many(129))).contains("max=128"));
        assert!(parse("&&&").unwrap().finish().is_ok());
    }

    #[test]
    fn the_canonical_form_ignores_order_and_the_key() {
        let one = parse("b=2&a=1&idempotency_key=x").unwrap();
        let two = parse("idempotency_key=y&a=1&b=2").unwrap();
        assert_eq!(one.canonical(), two.canonical());
        assert_ne!(one.canonical(), parse("a=1&b=3").unwrap().canonical());
    }
}
