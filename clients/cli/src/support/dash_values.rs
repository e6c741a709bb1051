//! Distinguishes values that start with a dash from options, before clap parses the command line.
//!
//! clap's `allow_hyphen_values` is not enough: it treats `-off` as options, and `-ojson` and `--if-absnt` as values.

use std::ffi::OsString;
use std::path::Path;

use clap::{Arg, Command, ValueEnum};

use crate::support::output::OutputFormat;

/// Rewrites the command line so that values that start with a dash follow `--` or `=`, where clap takes them
/// literally. The value `-` becomes `--file=-`.
pub fn escape_dash_values(root: &Command, words: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut words = words.into_iter().peekable();
    let mut line: Vec<OsString> = words.next().into_iter().collect();
    let mut command = root;
    let mut position = 0;
    let mut value = None;

    while let Some(mut word) = words.next_if(|word| word != "--") {
        let text = word.to_string_lossy().into_owned();
        let options: Vec<&Arg> = command.get_arguments().chain(root.get_arguments()).collect();
        let is_dashed_value = |text: &str| text.starts_with('-') && !is_option(&options, text);

        if let Some(inner) = command.find_subcommand(&word).filter(|_| position == 0) {
            command = inner;
        } else if let Some(option) = options.iter().find(|option| takes_next(option, &text)) {
            let takes_text = option.get_value_names().is_some_and(|names| names == ["TEXT"]);
            match words.next_if(|next| next != "--") {
                Some(next) if takes_text && is_dashed_value(&next.to_string_lossy()) => {
                    word.extend(["=".into(), next]);
                }
                Some(next) => line.push(std::mem::replace(&mut word, next)),
                None => {}
            }
        } else if !is_option(&options, &text) {
            let is_value =
                command.get_positionals().nth(position).is_some_and(|arg| arg.get_id() == "content");
            position += 1;
            if is_value && text == "-" {
                word = "--file=-".into();
            } else if is_value && text.starts_with('-') {
                value = Some(word);
                continue;
            }
        }
        line.push(word);
    }

    if words.next().is_some() || value.is_some() {
        line.push("--".into());
    }
    line.extend(value.into_iter().chain(words));
    line
}

/// Whether `word` is `option`, and the option takes the next word as its value.
fn takes_next(option: &Arg, word: &str) -> bool {
    option.get_action().takes_values()
        && (option.get_long().is_some_and(|long| word == format!("--{long}"))
            || option.get_short().is_some_and(|short| word == format!("-{short}")))
}

/// Whether `word` is meant as one of the options, possibly with a typo that clap will report.
fn is_option(options: &[&Arg], word: &str) -> bool {
    if let Some(long) = word.strip_prefix("--") {
        let name = long.split('=').next().unwrap_or_default();
        let is_near = |known: &str| strsim::osa_distance(name, known) <= 1 + known.len() / 8;
        return !name.contains(char::is_whitespace)
            && options.iter().filter_map(|option| option.get_long()).chain(["help"]).any(is_near);
    }

    let Some((short, joined)) = word.split_at_checked(2) else { return false };
    match short {
        "-h" => joined.is_empty(),
        _ if !options.iter().any(|option| takes_next(option, short)) => false,
        _ if joined.is_empty() || joined.starts_with('=') => true,
        _ if joined.starts_with(char::is_whitespace) => false,
        "-o" => OutputFormat::from_str(joined, true).is_ok(),
        "-u" => joined.contains([':', '.']) && !joined.contains(' '),
        // A mistyped path after -f is still meant as the option.
        "-f" => {
            joined == "-"
                || Path::new(joined).exists()
                || (joined.contains(['/', '.']) && !joined.contains(' '))
        }
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::args::Args;

    /// Parses `line`, whose words are separated by `|`, and returns the argument `id` of the innermost command.
    fn parsed_value(line: &str, id: &str) -> Result<Option<String>, clap::Error> {
        let root = Args::command();
        let words = escape_dash_values(&root, ["coracle"].into_iter().chain(line.split('|')).map(Into::into));
        let mut matches = root.try_get_matches_from(words)?;
        while let Some((_, inner)) = matches.remove_subcommand() {
            matches = inner;
        }
        Ok(matches.get_raw(id).and_then(Iterator::last).map(|raw| raw.display().to_string()))
    }

    #[test]
    fn a_value_may_begin_with_a_dash() {
        for value in [
            "-h db1",
            "-5",
            "-off",
            "-foo",
            "-u root",
            "-user",
            "-o json",
            "-Xmx2g",
            "--verbose",
            "--port=80",
            "--ttl 5",
            "- item",
            "---\na: 1",
            "-----BEGIN KEY-----",
            "-é",
            "-V",
        ] {
            for (line, id) in [
                (format!("kv|put|k|{value}"), "content"),
                (format!("-o|raw|queue|send|--ttl|5s|q|{value}|--group|g"), "content"),
                (format!("topic|pub|t|-ojson|--curl|{value}"), "content"),
                (format!("elect|e|--value|{value}|--|true"), "value"),
            ] {
                assert_eq!(parsed_value(&line, id).unwrap().as_deref(), Some(value), "{line}");
            }
        }
    }

    #[test]
    fn options_are_not_parsed_as_values() {
        for rest in ["--if-absent", "-ojson", "-o=raw", "-uhttp://h:1", "-fa.txt", "-f|-", "-", "--ttl=5s"] {
            assert_eq!(parsed_value(&format!("kv|put|k|{rest}"), "content").unwrap(), None, "{rest}");
        }
        for rest in ["--if-absnt", "--if_absent", "--tll=5s", "--expire|5s", "v|--force", "--help", "-h"] {
            assert!(parsed_value(&format!("kv|put|k|{rest}"), "content").is_err(), "{rest}");
        }
        for value in ["-", "-h", "--if-absent"] {
            assert_eq!(parsed_value(&format!("kv|put|k|--|{value}"), "content").unwrap().unwrap(), value);
        }
        assert!(parsed_value("lock|x|--note|--shared", "note").is_err());
    }
}
