//! The `apply` command, which makes the objects that a TOML file declares match it.
//!
//! It plans every entry, which only reads, before it writes the first one. Roles, users and tokens are then written
//! together, and the other objects one at a time.

mod access;
mod file;
mod objects;
mod step;
mod txn;

use std::io::Write;
use std::path::PathBuf;

use clap::builder::FalseyValueParser;
use coracle_client::api::ErrorCode;
use coracle_client::api::auth::AuthTxn;
use coracle_client::{Coracle, Error};
use serde_json::json;

use self::file::{Entry, Section};
use self::step::{Outcome, Step};
use crate::support::connection::Connection;
use crate::support::exit::{Failure, UNAVAILABLE, USAGE, exit_code};
use crate::support::output::OutputFormat;

const EXAMPLES: &str = r#"Examples:
  coracle apply -f shop.toml --dry-run
  coracle apply -f shop.toml

The file has a table for each object, in the sections roles, users, tokens, queues, topics, subscriptions, schedules, services and versioning:
  [roles.web]
  allow = ["read,write queues/mail"]
  [queues.mail]
  visibility = "1m"
  [subscriptions."orders.*".mailer]
  forward_to = "mail"

Omitted settings are reset to their defaults. Nothing is deleted or resumed."#;

const ACCESS_SKIPPED: &str = "skipped all roles, users and tokens";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct ApplyArgs {
    /// TOML file with the objects; - reads standard input
    #[arg(short, long, value_name = "FILE")]
    file: PathBuf,
    /// Check the file and show the differences, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Skip objects that are invalid or rejected, with a warning, instead of failing. Roles, users and tokens are skipped together; if they cannot be applied atomically, a rejected one still fails
    #[arg(long, env = "CORACLE_APPLY_BEST_EFFORT", value_parser = FalseyValueParser::new())]
    best_effort: bool,
}

impl ApplyArgs {
    /// Whether the command continues after this error. An unreachable cluster or a wrong URL says nothing about an object.
    fn skips(&self, error: &Error) -> bool {
        let is_wrong_url =
            matches!(error.error_code(), Some(ErrorCode::RouteNotFound | ErrorCode::Unrecognised));
        self.best_effort && exit_code(error) != UNAVAILABLE && !is_wrong_url
    }
}

pub async fn run(connection: &Connection, args: ApplyArgs) -> Result<(), Failure> {
    if connection.curl {
        return Err(Failure::Usage(
            "there is no curl command for this: its requests depend on the cluster's state".into(),
        ));
    }

    let entries = file::read(&args.file)?;
    if entries.is_empty() && args.best_effort {
        return Ok(());
    } else if entries.is_empty() {
        return Err(Failure::Usage(format!("{}: the file declares no objects", args.file.display())));
    }

    let client = connection.client()?;
    let output = connection.output();
    let is_text = output.format_or(OutputFormat::Table) == OutputFormat::Table;
    let mut results = Vec::new();

    let (steps, mut access) = plan_all(&client, &entries, &args).await?;
    let mut committed = None;
    let mut is_access_rejected = false;
    for (entry, mut step) in entries.iter().zip(steps) {
        if !args.dry_run
            && entry.section.is_access()
            && let Some(access) = access.take()
        {
            match txn::commit(&client, &access).await {
                Ok(result) => committed = result,
                Err(error) if args.skips(&error) => {
                    report!("coracle: warning: {ACCESS_SKIPPED}: {error}");
                    is_access_rejected = true;
                }
                Err(error) => return Err(txn::stopped(error, &entries)),
            }
        }
        if is_access_rejected && entry.section.is_access() {
            step = Step::skipped();
        }

        let outcome = if args.dry_run {
            step.planned()
        } else if let Some(committed) = &committed {
            step.outcome(txn::has_changed(committed, entry))
        } else {
            run_step(entry, &mut step, &args).await?
        };

        let if_unchanged = step.warning_if_unchanged.as_ref().filter(|_| outcome == Outcome::Unchanged);
        if let Some(warning) = step.warning.as_ref().or(if_unchanged) {
            report!("coracle: warning: {}", entry.locate(warning));
        }
        if is_text {
            print_outcome(entry, &step, outcome, args.dry_run);
        }
        results.push(result_json(entry, &step, outcome));
    }

    if is_text {
        return Ok(());
    }
    output.list(&results, &["RESULT"], |it| vec![it["result"].as_str().unwrap_or_default().to_owned()])
}

/// Writes one object. After an error that `--best-effort` ignores, `step` is marked as skipped.
async fn run_step(entry: &Entry, step: &mut Step<'_>, args: &ApplyArgs) -> Result<Outcome, Failure> {
    match step.run().await {
        Ok(outcome) => Ok(outcome),
        // Without a transaction, a part of the access may have changed, which must not pass as success.
        Err(error) if args.skips(&error) && !entry.section.is_access() => {
            *step = skip(entry, &error.to_string());
            Ok(Outcome::Skipped)
        }
        Err(error) => {
            report!("coracle: {}", entry.locate("stopped here; the objects before it were applied"));
            Err(error.into())
        }
    }
}

fn result_json(entry: &Entry, step: &Step<'_>, outcome: Outcome) -> serde_json::Value {
    let section = entry.section;
    let name = &entry.name;
    let mut result = json!({"section": section, "name": name, "result": outcome, "before": step.before, "after": step.after});
    if let Some(topic) = &entry.topic {
        result["topic"] = topic.as_str().into();
    }
    result
}

fn print_outcome(entry: &Entry, step: &Step<'_>, outcome: Outcome, is_dry_run: bool) {
    let note = match (is_dry_run, step.has_secret && outcome != Outcome::Created) {
        (true, true) => " (dry run, secret not compared)",
        (true, false) => " (dry run)",
        (false, _) => "",
    };
    let outcome = crate::support::output::json_name(outcome);
    // A closed pipe must not end the command halfway with success.
    let _ = write!(std::io::stdout(), "{entry} {outcome}{note}\n{}", step.diff());
}

/// Plans all entries, and reports the first mistake in each. Also returns the request that writes the roles, users and
/// tokens, if one is needed.
async fn plan_all<'a>(
    client: &'a Coracle,
    entries: &'a [Entry],
    args: &ApplyArgs,
) -> Result<(Vec<Step<'a>>, Option<AuthTxn>), Failure> {
    let mut steps = Vec::new();
    let mut is_access_complete = true;
    let mut secrets = Vec::new();
    let mut txn = AuthTxn::default();

    for entry in entries {
        let planned = match entry.section {
            Section::Roles => access::role(client, entry, &mut txn).await,
            Section::Users => access::user(client, entry, entries, &mut txn).await,
            Section::Tokens => access::token(client, entry, entries, &mut secrets, &mut txn).await,
            Section::Queues => objects::queue(client, entry).await,
            Section::Topics => objects::topic(client, entry).await,
            Section::Subscriptions => objects::subscription(client, entry, entries).await,
            Section::Schedules => objects::schedule(client, entry, entries).await,
            Section::Services => objects::service(client, entry).await,
            Section::Versioning => objects::versioning(client, entry, entries).await,
        };

        is_access_complete &= planned.is_ok() || !entry.section.is_access();
        match planned {
            Ok(step) => steps.push(step),
            Err(Failure::Usage(mistake)) if args.best_effort => steps.push(skip(entry, &mistake)),
            Err(Failure::Client(error)) if args.skips(&error) => steps.push(skip(entry, &error.to_string())),
            Err(Failure::Usage(mistake)) => report!("coracle: {}", entry.locate(&mistake)),
            Err(failure) => {
                report!("coracle: {}", entry.locate("cannot read the object; nothing was changed"));
                return Err(failure);
            }
        }
    }

    if steps.len() < entries.len() {
        return Err(Failure::Coded(USAGE, "nothing was changed".into()));
    }
    if !is_access_complete {
        // A part of them could grant what both the old and the new file deny.
        report!("coracle: warning: {ACCESS_SKIPPED}, because they change only together");
        for (step, _) in steps.iter_mut().zip(entries).filter(|(_, entry)| entry.section.is_access()) {
            *step = Step::skipped();
        }
        return Ok((steps, None));
    }

    Ok((steps, (txn != AuthTxn::default()).then_some(txn)))
}

fn skip<'a>(entry: &Entry, reason: &str) -> Step<'a> {
    report!("coracle: warning: skipped {}", entry.locate(reason));
    Step::skipped()
}
