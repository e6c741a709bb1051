//! Searches the manual for sections that contain all of the given words. Whole words rank above parts of words.

use std::cmp::Reverse;
use std::fmt::Write as _;
use std::ops::Range;

use super::html::{anchor, escaped};
use super::{PAGES, title, url_path, with_sidebar};

const MAX_RESULTS: usize = 40;
/// The most words used from a query. Each one costs a pass over all pages.
const MAX_WORDS: usize = 16;
/// Length of a result's excerpt, in characters.
const EXCERPT_CHARS: usize = 240;
/// How many matches in a section's text count as much as one in its heading.
const HEADING_WEIGHT: usize = 5;

/// How well a section matches a query. The fields are compared in order.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// The number of the query's words that occur as whole words.
    whole_words: usize,
    /// The number of those that are in capitals in both the query and the text, which tells "CAS" from "CAs".
    acronyms: usize,
    whole_matches: usize,
    matches: usize,
}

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
    let words: Vec<_> = words.split_whitespace().take(MAX_WORDS).map(|it| (it, it.to_lowercase())).collect();
    if words.is_empty() {
        return Vec::new();
    }

    let mut found: Vec<(Rank, Section)> = PAGES
        .iter()
        .flat_map(|(page, text)| sections(page, text))
        .filter_map(|section| Some((rank(&section, &words)?, section)))
        .collect();

    found.sort_by_key(|(rank, _)| Reverse(*rank));
    found.into_iter().take(MAX_RESULTS).map(|(_, section)| section).collect()
}

/// Returns `None` if the section lacks one of the words. Each is given as typed and in lower case.
fn rank(section: &Section, words: &[(&str, String)]) -> Option<Rank> {
    let parts = [(section.heading.to_lowercase(), HEADING_WEIGHT), (section.text.to_lowercase(), 1)];
    let mut rank = Rank::default();

    for (typed, word) in words {
        let before = rank;
        // Preparing a search costs the length of the word, which can be that of the whole URL.
        for (text, weight) in parts.iter().filter(|(text, _)| word.len() <= text.len()) {
            for (at, _) in text.match_indices(word.as_str()) {
                rank.matches += weight;
                rank.whole_matches += weight * usize::from(is_whole_word(text, at..at + word.len()));
            }
        }

        if rank.matches == before.matches {
            return None;
        }
        if rank.whole_matches > before.whole_matches {
            let is_as_typed = section.heading.contains(typed) || section.text.contains(typed);
            rank.whole_words += 1;
            rank.acronyms += usize::from(is_as_typed && typed.chars().all(char::is_uppercase));
        }
    }
    Some(rank)
}

/// Whether a match is a whole word. A plural counts too, so that "lock" finds the heading "Locks".
fn is_whole_word(text: &str, found: Range<usize>) -> bool {
    let rest = &text[found.end..];
    let rest = rest.strip_prefix('s').unwrap_or(rest);
    !text[..found.start].ends_with(char::is_alphanumeric) && !rest.starts_with(char::is_alphanumeric)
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
    fn whole_words_rank_above_parts_of_words() {
        assert!(search("CAS")[0].text.contains("CAS"));
        assert!(search("mutex")[0].page.contains("recipes/locks"));
        assert!(!search("broadcas").is_empty());
    }

    #[test]
    fn words_beyond_the_limit_are_ignored() {
        let many = "lock ".repeat(MAX_WORDS) + "nosuchwordanywhere";
        assert!(!search(&many).is_empty());
    }
}
