//! Matches the `contains` parameter of lists: a substring search that ignores case.

use memchr::memmem::Finder;

/// Text to search for, ignoring case in all scripts. For example, `STRASSE` matches `Hauptstraße`.
#[derive(Debug, Clone)]
pub struct TextFilter {
    folded: Finder<'static>,
}

impl TextFilter {
    #[must_use]
    pub fn new(text: &str) -> Self {
        Self { folded: Finder::new(&fold_case(text.as_bytes())).into_owned() }
    }

    /// Returns whether `bytes` contain the text. They need not be UTF-8. The cost is linear in their length.
    #[must_use]
    pub fn matches(&self, bytes: &[u8]) -> bool {
        if bytes.iter().any(|byte| byte.is_ascii_uppercase() || !byte.is_ascii()) {
            self.folded.find(&fold_case(bytes)).is_some()
        } else {
            self.folded.find(bytes).is_some()
        }
    }

    /// The text after case folding, which identifies the filter in a cursor.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        self.folded.needle()
    }
}

/// Maps all case variants of a text to the same bytes, and keeps bytes that are not UTF-8.
fn fold_case(bytes: &[u8]) -> Vec<u8> {
    if bytes.is_ascii() {
        return bytes.to_ascii_lowercase();
    }

    let mut folded = Vec::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            if let Some(ascii) = u8::try_from(letter).ok().filter(u8::is_ascii) {
                folded.push(ascii.to_ascii_lowercase());
                continue;
            }
            // Lower case alone would keep `ς` apart from `σ`, and `ß` apart from `ss`.
            for letter in letter.to_lowercase().flat_map(char::to_uppercase).flat_map(char::to_lowercase) {
                folded.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes());
            }
        }
        folded.extend_from_slice(chunk.invalid());
    }
    folded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn case_is_ignored_in_all_scripts() {
        for (text, name) in [
            ("PLO", "deploy"),
            ("plo", "DEPLOY"),
            ("ÜBER", "prod/überweisung"),
            ("STRASSE", "Hauptstraße"),
            ("ẞ", "fuss"),
            ("ΟΔΟΣ", "οδος"),
        ] {
            assert!(TextFilter::new(text).matches(name.as_bytes()), "{text} in {name}");
        }
        assert!(!TextFilter::new("uber").matches("über".as_bytes()));
        assert!(!TextFilter::new("d.p").matches(b"deploy"));
    }

    #[test]
    fn invalid_bytes_separate_the_text_around_them() {
        assert!(TextFilter::new("ab").matches(b"\xffAB\xfe"));
        assert!(!TextFilter::new("ab").matches(b"a\xffb"));
    }
}
