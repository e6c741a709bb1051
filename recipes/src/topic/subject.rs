//! Validates and matches subjects, which are dot-separated topic names or patterns over them.
//!
//! In a pattern, `*` matches one token and a final `>` matches one or more. A topic name contains no wildcard and no
//! empty token.

use coracle_store::View;

/// Returns whether this is a valid topic name, to which messages can be published.
#[must_use]
pub fn is_topic(name: &str) -> bool {
    name.split('.').all(|token| !token.is_empty() && !token.contains(['*', '>']))
}

/// Returns whether this is a valid topic name or pattern.
#[must_use]
pub fn is_subject(subject: &str) -> bool {
    let mut tokens = subject.split('.').peekable();
    while let Some(token) = tokens.next() {
        let whole = match token {
            "*" => true,
            ">" => tokens.peek().is_none(),
            _ => is_topic(token),
        };
        if !whole {
            return false;
        }
    }
    true
}

/// Returns whether a subject has wildcards.
#[must_use]
pub fn is_pattern(subject: &str) -> bool {
    subject.split('.').any(|token| matches!(token, "*" | ">"))
}

/// Returns whether a subject, with or without wildcards, matches this topic.
#[must_use]
pub fn covers(subject: &str, topic: &str) -> bool {
    let mut wanted = subject.split('.');
    let mut actual = topic.split('.');
    loop {
        match (wanted.next(), actual.next()) {
            (None, None) | (Some(">"), Some(_)) => return true,
            (Some("*"), Some(_)) => {}
            (Some(token), Some(other)) if token == other => {}
            _ => return false,
        }
    }
}

/// Returns whether the subscriptions to a subject skip all dead letters. These belong to the subscription that gave up on
/// them, so others get them only by asking for them.
pub(super) fn hides_dead_letters(view: View<'_>, subject: &str) -> bool {
    view.level().hides_dead_letters() && is_pattern(subject) && subject.rsplit('.').next() != Some("dead")
}

/// Returns the part of a pattern before its first wildcard. All matching names start with it.
#[must_use]
pub fn literal_prefix(pattern: &str) -> &str {
    let first = pattern.find(['*', '>']).unwrap_or(pattern.len());
    &pattern[..first]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_names_and_patterns_are_validated() {
        for name in ["a", "orders.paid", "ä.ö", "a b.c/d"] {
            assert!(is_topic(name), "{name}");
            assert!(is_subject(name), "{name}");
            assert!(!is_pattern(name), "{name}");
        }
        for pattern in ["*", ">", "orders.*", "orders.>", "*.paid", "a.*.>"] {
            assert!(!is_topic(pattern), "{pattern}");
            assert!(is_subject(pattern), "{pattern}");
            assert!(is_pattern(pattern), "{pattern}");
        }
        for nothing in ["", ".", "a.", ".a", "a..b", "a*", "a.b>", ">.a", "a.>.b", "**"] {
            assert!(!is_topic(nothing), "{nothing}");
            assert!(!is_subject(nothing), "{nothing}");
        }
    }

    #[test]
    fn patterns_match_the_right_topics() {
        let covered = [
            ("a", "a"),
            ("*", "a"),
            (">", "a"),
            (">", "a.b.c"),
            ("a.*", "a.b"),
            ("a.>", "a.b"),
            ("a.>", "a.b.c"),
            ("*.b", "a.b"),
            ("a.*.c", "a.b.c"),
        ];
        for (subject, topic) in covered {
            assert!(covers(subject, topic), "{subject} {topic}");
            assert!(topic.starts_with(literal_prefix(subject)));
        }
        for (subject, topic) in [
            ("a", "b"),
            ("a", "a.b"),
            ("a.b", "a"),
            ("*", "a.b"),
            ("a.>", "a"),
            ("a.*", "a.b.c"),
            ("a.*", "ab.c"),
        ] {
            assert!(!covers(subject, topic), "{subject} {topic}");
        }
        assert_eq!((literal_prefix("a.*.c"), literal_prefix(">"), literal_prefix("a.b")), ("a.", "", "a.b"));
    }
}
