//! The `counter` command, which reads and updates counters.

use clap::Subcommand;
use coracle_client::api::Counted;

use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::exit::Failure;
use crate::support::list_args::ListArgs;
use crate::support::name_args::NameOrPrefixArg;

#[derive(Debug, Subcommand)]
pub enum CounterCommand {
    /// Read a counter; a counter that was never written is 0
    #[command(after_help = "Example:\n  coracle counter get sold")]
    Get {
        /// Name of the counter
        name: String,
    },
    /// List counters
    #[command(after_help = "Example:\n  coracle counter ls -o ndjson")]
    Ls(ListArgs),
    /// Add to a counter
    #[command(after_help = "Examples:\n  coracle counter add sold\n  \
                            coracle counter add seats 2 --max 100      exits with code 4 if the sum would exceed 100\n  \
                            coracle counter add ids 100 -o raw         allocates 100 IDs and prints the last one")]
    Add {
        /// Name of the counter
        name: String,
        /// Amount to add; negative to subtract
        #[arg(default_value = "1", allow_negative_numbers = true)]
        delta: i64,
        /// Lower bound: fail if the result would be less than this
        #[arg(long, allow_negative_numbers = true)]
        min: Option<i64>,
        /// Upper bound: fail if the result would be greater than this
        #[arg(long, allow_negative_numbers = true)]
        max: Option<i64>,
    },
    /// Set a counter
    #[command(
        after_help = "Examples:\n  coracle counter set sold 0\n  coracle counter set sold 7 --if-match 41"
    )]
    Set {
        /// Name of the counter
        name: String,
        /// New value
        #[arg(allow_negative_numbers = true)]
        value: i64,
        /// Expected revision: set the counter only if it was last changed at this revision
        #[arg(long, value_name = "REVISION", conflicts_with = "if_absent")]
        if_match: Option<u64>,
        /// Set the counter only if it has never been written
        #[arg(long)]
        if_absent: bool,
    },
    /// Delete a counter, which resets it to 0
    #[command(
        visible_alias = "rm",
        after_help = "Examples:\n  coracle counter delete sold\n  coracle counter delete --prefix build-"
    )]
    Delete(NameOrPrefixArg),
}

pub async fn run(connection: &Connection, counter: CounterCommand) -> Result<(), Failure> {
    let client = connection.client()?;

    match counter {
        CounterCommand::Get { name } => {
            let now = client.counter(&name).get().await?;
            let fields =
                [("value", now.value.to_string()), ("changed by revision", now.mod_revision.to_string())];
            connection.output().item(&now, &fields)
        }
        CounterCommand::Ls(args) => {
            let query = client.counters().query();
            args.print(connection, query, &["COUNTER", "VALUE", "CHANGED BY"], |counter| {
                let name = readable(counter.name.as_bytes());
                vec![name, counter.value.to_string(), counter.mod_revision.to_string()]
            })
            .await
        }
        CounterCommand::Add { name, delta, min, max } => {
            let mut add = client.counter(&name).add(delta);
            if let Some(min) = min {
                add = add.min(min);
            }
            if let Some(max) = max {
                add = add.max(max);
            }
            print_update(connection, add.await?)
        }
        CounterCommand::Set { name, value, if_match, if_absent } => {
            let mut set = client.counter(&name).set(value);
            if let Some(revision) = if_match {
                set = set.if_match(revision);
            }
            if if_absent {
                set = set.if_absent();
            }
            print_update(connection, set.await?)
        }
        CounterCommand::Delete(NameOrPrefixArg { name: Some(name), .. }) => {
            print_update(connection, client.counter(&name).delete().await?)
        }
        CounterCommand::Delete(NameOrPrefixArg { name: None, prefix }) => {
            let deleted = client.counters().delete_prefix(&prefix.unwrap_or_default()).await?;
            connection.output().item(&deleted, &[("deleted", deleted.deleted.to_string())])
        }
    }
}

fn print_update(connection: &Connection, counted: Counted) -> Result<(), Failure> {
    let fields = [("value", counted.value.to_string()), ("before", counted.previous.to_string())];
    connection.output().item(&counted, &fields)
}
