//! Searches the manual for sections that contain all of the given words, ranked by their number of matches.

use std::cmp::Reverse;
use std::fmt::Write as _;

use super::html::{anchor, escaped};
use super::{PAGES, title, url_path, with_sidebar};

const MAX_RESULTS: usize = 40;
/// The most words used from a query. Each one costs a pass over all pages.
const MAX_WORDS: usize = 16;
/// Length of a result's excerpt, in characters.
const EXCERPT_CHARS: usize = 240;

struct Section {
    page: &'static str,
    title: &'static str,
    heading: &'static str,
    text: &'static str,
}

/// Renders the results page for a query.
pub fn page(words: &str) -> String {
    let found = search(words);
    let mut main = format!("<h1>{}</h1>", escaped(words));
    if found.is_empty() {
        main.push_str("<p>No section contains all of these words.</p>");
    }

    for Section { page, title, heading, text } in found {
        let at = if heading == title { String::new() } else { format!("#{}", anchor(heading)) };
        let excerpt: String = text.chars().take(EXCERPT_CHARS).collect();
        let _ = write!(
            main,
            "<h3><a href=\"{}{at}\">{}: {}</a></h3><p>{}</p>",
            url_path(page),
            escaped(title),
            escaped(heading),
            escaped(&excerpt)
        );
    }
    with_sidebar("Search", &main)
}

fn search(words: &str) -> Vec<Section> {
    let words: Vec<String> = words.split_whitespace().take(MAX_WORDS).map(str::to_lowercase).collect();
    if words.is_empty() {
        return Vec::new();
    }

    let mut found: Vec<(usize, Section)> = PAGES
        .iter()
        .flat_map(|(page, text)| sections(page, text))
        .filter_map(|section| {
            let heading = section.heading.to_lowercase();
            let text = section.text.to_lowercase();
            // Preparing a search costs the length of the word, which can be that of the whole URL.
            let within =
                |text: &str, word: &str| if word.len() > text.len() { 0 } else { text.matches(word).count() };
            let count = |word: &String| 5 * within(&heading, word) + within(&text, word);
            let counts: Vec<usize> = words.iter().map(count).collect();
            counts.iter().all(|count| *count > 0).then(|| (counts.iter().sum(), section))
        })
        .collect();

    found.sort_by_key(|(count, _)| Reverse(*count));
    found.into_iter().take(MAX_RESULTS).map(|(_, section)| section).collect()
}

/// Splits a page at its headings. A line that starts with `#` inside a code block is not a heading.
fn sections(page: &'static str, text: &'static str) -> Vec<Section> {
    let mut heads = vec![0];
    let mut at = 0;
    let mut in_code = false;
    for line in text.split_inclusive('\n') {
        if line.starts_with("```") {
            in_code = !in_code;
        } else if line.starts_with('#') && !in_code && at > 0 {
            heads.push(at);
        }
        at += line.len();
    }

    let ends = heads.iter().skip(1).copied().chain([text.len()]);
    let section = |(from, to): (usize, usize)| {
        let (heading, body) = text[from..to].split_once('\n').unwrap_or((&text[from..to], ""));
        let heading = heading.trim_start_matches('#').trim();
        Section { page, title: title(text), heading, text: body.trim() }
    };
    heads.iter().copied().zip(ends).map(section).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn section_anchors_exist() {
        for (page, text) in PAGES {
            let rendered = crate::html::page(page, text);
            for Section { heading, .. } in sections(page, text) {
                assert!(rendered.contains(&format!("id=\"{}\"", anchor(heading))), "{page}: {heading}");
            }
        }
    }

    #[test]
    fn finds_sections_with_all_words_whatever_their_case() {
        let found = search("LOCK token");
        assert!(found.iter().any(|section| section.page.contains("lock")));
        assert!(found.iter().all(|section| section.text.to_lowercase().contains("token")
            || section.heading.to_lowercase().contains("token")));
        assert!(search("lock nosuchwordanywhere").is_empty());
        assert!(search(" ").is_empty());
        assert!(!page("<script>").contains("<script"));
    }

    #[test]
    fn finds_recipes_by_their_common_names() {
        for words in [
            "pub/sub",
            "pubsub",
            "pub-sub",
            "fan-out",
            "mutex",
            "rwlock",
            "distributed lock",
            "compare-and-swap",
            "task queue",
            "dlq",
            "throttling",
            "singleton",
            "sharding",
            "waitgroup",
            "feature flags",
        ] {
            assert!(search(words).iter().any(|section| section.page.contains("recipes")), "{words}");
        }
    }

    #[test]
    fn words_beyond_the_limit_are_ignored() {
        let many = "lock ".repeat(MAX_WORDS) + "nosuchwordanywhere";
        assert!(!search(&many).is_empty());
    }
}
