//! Scans Rust source by its brackets, which also works inside macros.

use std::ops::Range;

/// Returns `source` with spaces in place of its comments and `_` in place of its literals' contents.
///
/// Byte offsets and line breaks stay the same.
pub fn masked(source: &str) -> String {
    let mut code = String::with_capacity(source.len());
    while let Some(first) = source[code.len()..].chars().next() {
        let rest = &source[code.len()..];
        let (length, filler) = if let Some(length) = comment_length(rest) {
            (length, ' ')
        } else if let Some(length) = literal_length(rest) {
            (length, '_')
        } else {
            code.push(first);
            continue;
        };

        code.extend(rest[..length].bytes().map(|byte| if byte == b'\n' { '\n' } else { filler }));
    }
    code
}

fn comment_length(text: &str) -> Option<usize> {
    if text.starts_with("//") {
        return Some(text.find('\n').unwrap_or(text.len()));
    }

    // Block comments nest.
    let mut length = text.starts_with("/*").then_some("/*".len())?;
    while !text[length..].starts_with("*/") {
        let rest = &text[length..];
        length +=
            if rest.starts_with("/*") { comment_length(rest)? } else { rest.chars().next()?.len_utf8() };
    }
    Some(length + "*/".len())
}

/// The length of the string or character literal that `text` starts with. A lifetime is neither.
fn literal_length(text: &str) -> Option<usize> {
    if let Some(raw) = text.strip_prefix('r') {
        let hashes = &raw[..raw.len() - raw.trim_start_matches('#').len()];
        let content = raw[hashes.len()..].strip_prefix('"')?;
        let end = format!("\"{hashes}");
        return Some(text.len() - content.len() + content.find(&end)? + end.len());
    }

    let mut characters = text.char_indices();
    let (_, quote) = characters.next()?;
    let is_character = quote == '\'' && (text[1..].starts_with('\\') || text.chars().nth(2) == Some('\''));
    if quote != '"' && !is_character {
        return None;
    }

    while let Some((at, character)) = characters.next() {
        if character == quote {
            return Some(at + 1);
        }
        if character == '\\' {
            characters.next();
        }
    }
    None
}

/// The contents of each pair of parentheses in masked `code`, ordered by their ends.
pub fn parentheses(code: &str) -> Vec<Range<usize>> {
    let mut open = Vec::new();
    let mut pairs = Vec::new();
    for (at, character) in code.char_indices() {
        match character {
            '(' => open.push(at + 1),
            ')' => pairs.push(open.pop().expect("parentheses are balanced")..at),
            _ => {}
        }
    }
    pairs
}

/// Splits masked `code` at each `separator` that is outside all brackets. Parts are trimmed, and never empty.
pub fn split<'a>(code: &'a str, separator: &str) -> Vec<&'a str> {
    let mut parts = Vec::new();
    let mut start = 0;
    let mut depth = 0;
    for (at, character) in code.char_indices() {
        match character {
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth -= 1,
            _ if depth == 0 && at >= start && code[at..].starts_with(separator) => {
                parts.push(code[start..at].trim());
                start = at + separator.len();
            }
            _ => {}
        }
    }

    parts.push(code[start..].trim());
    parts.retain(|part| !part.is_empty());
    parts
}

/// The number of the line that contains the byte at `offset`, from 1.
pub fn line_number(text: &str, offset: usize) -> usize {
    text[..offset].matches('\n').count() + 1
}

#[test]
fn comments_and_literals_are_masked() {
    assert_eq!(masked("a /* /* b */ :) */ c").replace(' ', ""), "ac");
    assert_eq!(masked("a // (\nb /* \" */ c"), "a     \nb         c");
    assert_eq!(masked(r#"f("\")", '(', '\'', 'é')"#), "f(_____, ___, ____, ____)");
    assert_eq!(masked(r##"f(r#"")"#, r"\")"##), "f(_______, ____)");
    assert_eq!(masked("fn f<'a>(r#type: &'a str)"), "fn f<'a>(r#type: &'a str)");
}
