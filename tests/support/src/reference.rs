//! Compares the generated sections of the pages in `docs/reference` with the code. `CORACLE_REWRITE=1` rewrites them.

use std::path::Path;

use crate::variables;

const END: &str = "<!-- end generated -->";

/// Asserts that `text` follows the mark `<!-- generated: SECTION -->` in `docs/reference/PAGE`.
///
/// Tests of one program run concurrently, so each program must check a page in only one test.
pub fn assert_section(page: &str, section: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference").join(page);
    let committed = std::fs::read_to_string(&path).unwrap();
    let begin = format!("<!-- generated: {section} -->\n");
    let (before, rest) = committed.split_once(&begin).unwrap_or_else(|| panic!("{page} has no {begin}"));
    let (_, after) = rest.split_once(END).unwrap_or_else(|| panic!("{page} has no {END}"));
    let current = format!("{before}{begin}\n{}\n\n{END}{after}", text.trim());
    if current == committed {
        return;
    }
    let difference = committed.lines().zip(current.lines()).find(|(old, new)| old != new);
    assert!(
        variables::should_rewrite(),
        "docs/reference/{page} is outdated; run this test with CORACLE_REWRITE=1 and review the diff.\n\
         First difference (committed, generated): {difference:#?}"
    );
    std::fs::write(&path, current).unwrap();
}

/// Converts help text to one line of Markdown that fits in a table cell. Code spans are kept, and flags become code.
#[must_use]
pub fn inline(text: &str) -> String {
    let mut is_code = false;
    let mut words = Vec::new();
    for word in text.split_whitespace() {
        let name = word.trim_end_matches(['.', ',', ';', ':', ')', ']']);
        if !is_code && name.starts_with("--") && !word.contains(['`', '|']) {
            words.push(format!("`{name}`{}", &word[name.len()..]));
            continue;
        }
        let mut escaped = String::new();
        for character in word.chars() {
            is_code ^= character == '`';
            if character == '|' || (!is_code && matches!(character, '*' | '<' | '\\')) {
                escaped.push('\\');
            }
            escaped.push(character);
        }
        words.push(escaped);
    }
    words.join(" ")
}
