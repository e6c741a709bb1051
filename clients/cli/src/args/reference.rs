//! Generates `docs/reference/cli.md` from the definition of the command line.

use std::fmt::Write as _;

use clap::{Arg, Command};
use coracle_server::config::SETTINGS;
use coracle_test_support::reference::{assert_section, inline};

use super::Args;
use super::help::HEADINGS;
use crate::support::exit;

const EXIT_CODES: &[(u8, &str)] = &[
    (0, "Success"),
    (exit::ERROR, "An error that has no other code"),
    (exit::USAGE, "Invalid arguments or settings"),
    (exit::NOT_FOUND, "The key or object does not exist"),
    (exit::CONDITION_FAILED, "A condition failed, or a claim was not granted"),
    (exit::UNAVAILABLE, "No node responded, or none can serve the request"),
    (exit::NOT_ALLOWED, "Authentication failed, or permission was denied"),
    (exit::WAIT_TIMED_OUT, "The wait timed out"),
    (exit::CLAIM_LOST, "The claim or its session was lost"),
    (exit::NOT_EXECUTABLE, "The program to run is not executable"),
    (exit::NO_SUCH_COMMAND, "The program to run was not found"),
    (exit::INTERRUPTED, "Interrupted by a signal"),
];

#[test]
fn the_cli_page_matches_the_commands() {
    let mut root = Args::definition();
    root.build();
    let mut text = "## Global options\n".to_owned();
    write_arguments(&mut text, root.get_arguments().filter(|arg| arg.is_global_set()));
    text.push_str("\n## Exit codes\n\n| Code | Meaning |\n|---|---|\n");
    for (code, meaning) in EXIT_CODES {
        writeln!(text, "| {code} | {meaning} |").unwrap();
    }
    for (heading, names) in HEADINGS {
        writeln!(text, "\n## {heading}").unwrap();
        for name in *names {
            write_command(&mut text, root.find_subcommand(name).unwrap(), "coracle");
        }
    }
    assert_section("cli.md", "commands", &text);
}

/// Writes the sections of `command` and its subcommands. `parent` is the command line that precedes its name.
fn write_command(text: &mut String, command: &Command, parent: &str) {
    if command.is_hide_set() || command.get_name() == "help" {
        return;
    }

    let path = format!("{parent} {}", command.get_name());
    let level = if parent == "coracle" { "###" } else { "####" };
    let about = command.get_long_about().or(command.get_about()).map_or_default(ToString::to_string);
    writeln!(text, "\n{level} {path}\n\n{}.", inline(about.trim_end_matches('.'))).unwrap();

    let aliases: Vec<String> = command.get_all_aliases().map(|alias| format!("`{parent} {alias}`")).collect();
    if !aliases.is_empty() {
        writeln!(text, "\nAliases: {}", aliases.join(", ")).unwrap();
    }
    writeln!(text, "\n```text\n{}\n```", command.clone().render_usage()).unwrap();

    let is_setting =
        |arg: &Arg| path == "coracle serve" && SETTINGS.iter().any(|setting| arg.get_id() == setting.name);
    let is_own = |arg: &&Arg| !arg.is_global_set() && arg.get_id() != "help" && !is_setting(arg);
    write_arguments(text, command.get_arguments().filter(is_own));
    if command.get_arguments().any(is_setting) {
        text.push_str("\n[Configuration](configuration.md) lists all other flags.\n");
    }

    if let Some(notes) = command.get_after_help() {
        write_notes(text, &notes.to_string());
    }
    for inner in command.get_subcommands() {
        write_command(text, inner, &path);
    }
}

/// Writes the text that follows the options in `--help`. Paragraphs with indented lines keep their layout.
fn write_notes(text: &mut String, notes: &str) {
    for paragraph in notes.split("\n\n") {
        if paragraph.lines().any(|line| line.starts_with(' ')) {
            writeln!(text, "\n```text\n{}\n```", paragraph.trim_end()).unwrap();
        } else {
            writeln!(text, "\n{}", inline(paragraph)).unwrap();
        }
    }
}

fn write_arguments<'a>(text: &mut String, arguments: impl Iterator<Item = &'a Arg>) {
    let mut arguments: Vec<&Arg> = arguments.filter(|arg| !arg.is_hide_set()).collect();
    arguments.sort_by_key(|arg| !arg.is_positional());
    if !arguments.is_empty() {
        text.push_str("\n| Argument | Description |\n|---|---|\n");
    }
    for arg in arguments {
        let short = arg.get_short().map_or_default(|short| format!("-{short}, "));
        writeln!(text, "| {} | {} |", inline(&format!("`{short}{arg}`")), inline(&describe(arg))).unwrap();
    }
}

/// The help of an argument, with the values, variable and default that clap appends to it.
fn describe(arg: &Arg) -> String {
    let mut text = arg.get_long_help().or(arg.get_help()).map_or_default(ToString::to_string);
    if !arg.get_action().takes_values() {
        return text;
    }

    let values: Vec<String> = arg
        .get_possible_values()
        .iter()
        .filter(|value| !value.is_hide_set())
        .map(|value| match value.get_help() {
            Some(help) => format!("`{}` ({help})", value.get_name()),
            None => format!("`{}`", value.get_name()),
        })
        .collect();
    if !values.is_empty() {
        write!(text, " [values: {}]", values.join(", ")).unwrap();
    }

    if let Some(variable) = arg.get_env() {
        write!(text, " [env: {}]", variable.display()).unwrap();
    }
    let defaults: Vec<_> = arg.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
    if !defaults.concat().is_empty() && !arg.is_hide_default_value_set() {
        write!(text, " [default: `{}`]", defaults.join(" ")).unwrap();
    }

    text
}
