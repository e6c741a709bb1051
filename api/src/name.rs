//! Normalizes names, so that names that look identical refer to the same object.
//!
//! These rules can never change, because stored names depend on them. Names that differ in case, or in look-alike
//! letters from different scripts, remain distinct.

use std::borrow::Cow;

use unicode_normalization::UnicodeNormalization;

/// Normalizes `name` to NFC, and removes invisible characters and surrounding spaces.
#[must_use]
#[doc(alias = "normalize")]
pub fn fold(name: &str) -> Cow<'_, str> {
    match fold_prefix(name) {
        Cow::Borrowed(name) => name.trim_end_matches(' ').into(),
        Cow::Owned(name) => name.trim_end_matches(' ').to_owned().into(),
    }
}

/// Like [`fold`], for a name prefix. Trailing spaces are kept.
#[must_use]
#[doc(alias = "normalize_prefix")]
pub fn fold_prefix(prefix: &str) -> Cow<'_, str> {
    if prefix.is_ascii() {
        return prefix.trim_start_matches(' ').into();
    }
    let mut before = ' ';
    let spaced = prefix.nfd().map(|it| if it.is_whitespace() && !it.is_control() { ' ' } else { it });
    let visible = spaced.filter(|it| {
        let shows = !is_invisible(*it) || affects_rendering(before, *it);
        if shows {
            before = *it;
        }
        shows
    });
    visible.skip_while(|it| *it == ' ').nfc().collect::<String>().into()
}

/// Returns whether `answered`, a name in a response, refers to the name `given` in the request, either unchanged or
/// normalized.
#[must_use]
#[doc(alias = "matches")]
pub fn answers(given: &str, answered: &str) -> bool {
    given == answered || fold(given) == answered
}

/// Returns whether the character has the Unicode property `Default_Ignorable_Code_Point`.
fn is_invisible(it: char) -> bool {
    matches!(u32::from(it),
        0xad | 0x34f | 0x61c | 0x115f | 0x1160 | 0x17b4 | 0x17b5 | 0x180b..=0x180f | 0x200b..=0x200f | 0x202a..=0x202e
        | 0x2060..=0x206f | 0x3164 | 0xfe00..=0xfe0f | 0xfeff | 0xffa0 | 0xfff0..=0xfff8 | 0x1_bca0..=0x1_bca3
        | 0x1_d173..=0x1_d17a | 0xe_0000..=0xe_0fff)
}

/// Returns whether an invisible character changes how the preceding one is rendered. Joiners do so for Arabic and Indic
/// letters. Joiners, variation selectors and tags do so for emoji.
fn affects_rendering(before: char, it: char) -> bool {
    match u32::from(before) {
        0x600..=0xdff => matches!(it, '\u{200c}' | '\u{200d}'),
        0x2190..=0x2bff | 0xfe0f | 0x1_f000..=0x1_faff | 0xe_0020..=0xe_007e => {
            matches!(u32::from(it), 0x200d | 0xfe0f | 0xe_0020..=0xe_007f)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn equivalent_names_normalize_equally() {
        for name in
            ["cafe\u{301}", " café\u{a0}", "\u{feff} café", "cafe\u{200b}\u{301}", "ca\u{ad}fé\u{200d}"]
        {
            assert_eq!(fold(name), "café", "{name:?}");
        }
        for name in ["Café", "a  b", "x²", "👩\u{200d}💻", "❤\u{fe0f}", "می\u{200c}رود"] {
            assert_eq!(fold(name), name);
        }
    }

    proptest! {
        #[test]
        fn normalization_is_idempotent(name in "[ ae\u{a0}\u{301}\u{338}\u{200b}\u{200d}\u{fe0f}\u{212b}=≠❤ی]{0,8}|\\PC*") {
            let folded = fold(&name);
            prop_assert_eq!(&fold(&folded), &folded);
        }
    }
}
