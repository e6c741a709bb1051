//! Limits the depth and the item count of a JSON body, in one pass before anything is allocated for it.

use crate::response::problem::{HandlerResult, bad_body, too_large};

/// Nesting levels in a body, embedded values included.
const DEPTH: usize = 128;
/// List items and object fields in a body.
pub const ITEMS: usize = 128 * 1024;
/// A parsed item takes up to this much memory, however short it is in JSON.
const ITEM_BYTES: usize = 200;
/// The depth of the fields of an operation or message: `{"then":[{"value":…}]}`.
const FIELD_DEPTH: usize = 3;
/// The bytes that are read one by one at the start of a string and at an escape, because `memchr` pays off only over a distance.
const SHORT_DISTANCE: usize = 64;

/// Checks both limits.
pub fn check(json: &[u8]) -> HandlerResult<()> {
    count_items(json).map(drop)
}

/// The memory of the structures that a body is parsed into. One beyond the limits is not parsed.
pub fn decoded_bytes(json: &[u8]) -> usize {
    count_items(json).map_or(0, |items| items * ITEM_BYTES)
}

/// The `value` of an operation or message counts as one item, because it is kept as bytes.
fn count_items(json: &[u8]) -> HandlerResult<usize> {
    let mut depth = 0usize;
    let mut items = 0;
    let mut in_list = false;
    let mut in_value = false;
    let mut last_string = json;
    let mut rest = json;

    while let Some((byte, following)) = rest.split_first() {
        rest = following;
        match byte {
            b'"' => {
                last_string = rest;
                rest = after_string(rest);
            }
            b':' if depth == FIELD_DEPTH => in_value = in_list && last_string.starts_with(b"value\""),
            b'[' | b'{' if depth == DEPTH => {
                return Err(bad_body(format!("the JSON is nested too deeply max={DEPTH}")));
            }
            b'[' | b'{' => {
                depth += 1;
                if depth == FIELD_DEPTH - 1 {
                    in_list = *byte == b'[';
                }
                items += usize::from(!in_value);
            }
            b',' => {
                in_value &= depth > FIELD_DEPTH;
                items += usize::from(!in_value);
            }
            b']' | b'}' => {
                in_value &= depth > FIELD_DEPTH;
                depth = depth.saturating_sub(1);
            }
            _ => {}
        }
    }

    if items > ITEMS { Err(too_large("body_items", ITEMS as u64, Some(items as u64))) } else { Ok(items) }
}

/// Skips the rest of a string, with its closing quote.
fn after_string(mut rest: &[u8]) -> &[u8] {
    loop {
        let mut at = 0;
        while at < rest.len().min(SHORT_DISTANCE) {
            match rest[at] {
                b'"' => return &rest[at + 1..],
                b'\\' => at += 2,
                _ => at += 1,
            }
        }

        rest = rest.get(at..).unwrap_or_default();
        let Some(next) = memchr::memchr2(b'"', b'\\', rest) else { return &[] };
        rest = &rest[next..];
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn depth_is_counted_outside_of_strings() {
        let nested = |n: usize| [vec![b'['; n], vec![b']'; n]].concat();
        assert!(check(&nested(DEPTH)).is_ok());
        assert!(check(&nested(DEPTH + 1)).is_err());
        assert!(check(format!("{{\"a\\\"\":\"{}\"}}", "[".repeat(1000)).as_bytes()).is_ok());
        assert!(check("[]".repeat(1000).as_bytes()).is_ok());
    }

    #[test]
    fn a_string_ends_at_its_first_unescaped_quote() {
        for (json, items) in [(r#"["\\",","]"#, 2), (r#"["\",,"]"#, 1), (r#"["\\\","]"#, 1), (r#"["a,\"#, 1)]
        {
            assert_eq!(count_items(json.as_bytes()).ok(), Some(items), "{json}");
        }
    }

    #[test]
    fn escapes_are_recognized_at_every_distance_from_each_other() {
        for distance in 0..=2 * SHORT_DISTANCE {
            for escape in [r"\\", r#"\""#, r#"\\\""#] {
                let json = format!(r#"["\n{}{escape}",",,",0]"#, ",".repeat(distance));
                assert_eq!(count_items(json.as_bytes()).ok(), Some(3), "{json}");
            }
        }
    }

    #[test]
    fn only_the_value_of_a_list_item_is_exempt_from_the_item_count() {
        let long = format!("[{}0]", "0,".repeat(ITEMS));
        for (body, is_accepted) in [
            (r#"{"items":[{"key":"k","value" : LONG},{"value":{"a":LONG}}]}"#, true),
            (r#"{"items":[{"value":[],"headers":LONG}]}"#, false),
            (r#"{"items":[{"value":[]},LONG]}"#, false),
            (r#"{"items":[{"values":LONG}]}"#, false),
            (r#"{"barrier":{"value":LONG}}"#, false),
            (r#"{"value":LONG}"#, false),
        ] {
            assert_eq!(check(body.replace("LONG", &long).as_bytes()).is_ok(), is_accepted, "{body}");
        }
    }
}
