//! Arranges `--help`: lists the commands under headings, and hides the client options from `serve`.

use std::fmt::Write as _;

use clap::{Arg, Command};

/// The headings of `coracle --help` and of the CLI reference, each with its commands.
pub(super) const HEADINGS: &[(&str, &[&str])] = &[
    ("Server", &["serve", "etcd", "dev"]),
    ("Keys and sessions", &["kv", "txn", "events", "history", "session"]),
    (
        "Recipes",
        &[
            "lock",
            "semaphore",
            "elect",
            "election",
            "queue",
            "schedule",
            "rate",
            "topic",
            "service",
            "group",
            "barrier",
            "latch",
            "counter",
            "fence",
        ],
    ),
    (
        "Cluster and backups",
        &[
            "summary",
            "cluster",
            "apply",
            "ready",
            "hash",
            "compact",
            "snapshot",
            "recover",
            "reset",
            "import-etcd",
        ],
    ),
    ("Authentication and certificates", &["init", "auth", "whoami", "role", "user", "token", "cert"]),
    ("Other", &["bench", "completion", "version", "help"]),
];

/// The description of `help`, a command that clap adds only when it parses.
const HELP_ABOUT: &str = "Print the help of a command";

pub(super) fn arrange(root: Command) -> Command {
    // clap has only one heading for subcommands, so the list is written into the help template.
    let header = *root.get_styles().get_header();
    let literal = *root.get_styles().get_literal();
    let width = root.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or(0);
    let mut list = String::new();
    for (heading, names) in HEADINGS {
        let _ = write!(list, "\n\n{header}{heading}:{header:#}");
        for name in *names {
            let about = root.find_subcommand(name).and_then(Command::get_about);
            let about = about.map_or_else(|| HELP_ABOUT.to_owned(), ToString::to_string);
            let _ = write!(list, "\n  {literal}{name:width$}{literal:#}  {about}");
        }
    }

    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}{list}\n\n{header}Options:{header:#}\n{{options}}{{after-help}}"
    );

    // clap copies each global option into every subcommand that has no argument with the same ID. So with these hidden
    // copies, `serve` still parses the options.
    let hidden: Vec<Arg> =
        root.get_arguments().filter(|arg| arg.is_global_set()).map(|arg| arg.clone().hide(true)).collect();
    root.help_template(template).mut_subcommands(|command| {
        if matches!(command.get_name(), "serve" | "etcd") { command.args(&hidden) } else { command }
    })
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;
    use coracle_server::config::SETTINGS;

    use super::*;
    use crate::args::Args;

    fn help(words: &[&str]) -> String {
        Args::definition().try_get_matches_from(words).unwrap_err().to_string()
    }

    #[test]
    fn every_command_is_under_exactly_one_heading() {
        let mut root = Args::definition();
        root.build();
        let mut commands: Vec<&str> = root.get_subcommands().map(Command::get_name).collect();
        let mut listed: Vec<&str> = HEADINGS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        commands.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, commands);
        let help = help(&["coracle", "--help"]);
        for (heading, names) in HEADINGS {
            assert!(help.contains(&format!("\n{heading}:\n  {} ", names[0])), "{heading}: {help}");
        }
    }

    #[test]
    fn serve_lists_its_settings_under_headings_and_no_client_options() {
        let help = help(&["coracle", "serve", "--help"]);
        for setting in SETTINGS {
            assert!(help.contains(&format!("\n{}:\n", setting.heading)), "{}", setting.heading);
        }
        for option in ["--url", "--cacert", "--stale", "--output", "--curl"] {
            assert!(!help.contains(option), "{option}");
        }
    }

    #[test]
    fn serve_still_accepts_the_client_options_that_it_ignores() {
        let words = ["coracle", "--stale", "serve", "-o", "json", "--timeout", "5s"];
        let matches = Args::definition().try_get_matches_from(words).unwrap();
        let connection = Args::from_arg_matches(&matches).unwrap().connection;
        assert!(connection.stale);
        assert!(connection.output.is_some());
        assert!(connection.timeout.is_some());
    }
}
