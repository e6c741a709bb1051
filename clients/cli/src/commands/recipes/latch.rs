//! The `latch` command, which creates, counts down and waits for latches.

use std::time::Duration;

use clap::Subcommand;
use coracle_client::Latch;
use coracle_client::api::{ErrorCode, Latch as LatchInfo, Span};

use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::curl::CurlRequest;
use crate::support::exit::{CONDITION_FAILED, Failure, WAIT_TIMED_OUT};
use crate::support::list_args::ListArgs;
use crate::support::name_args::NameOrPrefixArg;

#[derive(Debug, Subcommand)]
pub enum LatchCommand {
    /// Create a latch that opens after COUNT participants, or all of --members, have counted down
    #[command(after_help = "Examples:\n  coracle latch create nightly 3\n  \
                            coracle latch create deploy --members api,db,web")]
    Create {
        /// Name of the latch
        name: String,
        /// Number of participants that must count down
        #[arg(required_unless_present = "members")]
        count: Option<u64>,
        /// IDs of the participants that must count down, separated by commas; no others may
        #[arg(long, value_delimiter = ',', value_name = "IDS", conflicts_with = "count")]
        members: Vec<String>,
        /// Time after the last count-down at which the latch is deleted [default: never]
        #[arg(long, value_name = "DURATION")]
        ttl: Option<Span>,
    },
    /// Count a latch down; each ID counts only once
    #[command(after_help = "Example:\n  coracle latch down nightly backup")]
    Down {
        /// Name of the latch
        name: String,
        /// ID of the participant that counts down
        id: String,
    },
    /// Wait until a latch is open; the latch need not exist yet
    #[command(after_help = "Example:\n  coracle latch await nightly --wait 2h")]
    Await {
        /// Name of the latch
        name: String,
        /// How long to wait; 0 checks once [default: no limit]
        #[arg(long, value_name = "DURATION")]
        wait: Option<Span>,
    },
    /// List latches
    #[command(after_help = "Example:\n  coracle latch ls -o ndjson")]
    Ls(ListArgs),
    /// Show a latch's remaining count, and the participants that are missing
    #[command(after_help = "Example:\n  coracle latch show nightly")]
    Show {
        /// Name of the latch
        name: String,
    },
    /// Delete a latch
    #[command(
        visible_alias = "rm",
        after_help = "Examples:\n  coracle latch delete nightly\n  coracle latch delete --prefix build-"
    )]
    Delete(NameOrPrefixArg),
}

pub async fn run(connection: &Connection, latch: LatchCommand) -> Result<(), Failure> {
    let client = connection.client()?;

    match latch {
        LatchCommand::Await { name, wait } if connection.curl => {
            CurlRequest::new("POST", &["latches", &name, "await"]).wait_or_longest(wait).show(connection)
        }
        LatchCommand::Create { name, count, members, ttl } => {
            let mut latch = client.latch(name);
            if let Some(ttl) = ttl {
                latch = latch.ttl(ttl.into());
            }
            print_latch(
                connection,
                &match count {
                    Some(count) => latch.create(count).await?,
                    None => latch.create_for(members).await?,
                },
            )
        }
        LatchCommand::Down { name, id } => {
            let done = client.latch(name).count_down(&id).await?;
            let fields = [("left", done.left.to_string()), ("counted", done.counted.to_string())];
            connection.output().item(&done, &fields)
        }
        LatchCommand::Await { name, wait } => wait_open(connection, &client.latch(name), wait).await,
        LatchCommand::Ls(args) => {
            let query = client.latches().query();
            args.print(connection, query, &["LATCH", "LEFT", "OF", "OPEN"], |latch| {
                let name = readable(latch.name.as_bytes());
                vec![name, latch.left.to_string(), latch.count.to_string(), latch.open.to_string()]
            })
            .await
        }
        LatchCommand::Show { name } => print_latch(connection, &client.latch(name).show().await?),
        LatchCommand::Delete(NameOrPrefixArg { name, prefix }) => {
            let deleted = match name {
                Some(name) => client.latch(name).delete().await?,
                None => client.latches().delete_prefix(&prefix.unwrap_or_default()).await?,
            };
            connection.output().item(&deleted, &[("deleted", deleted.deleted.to_string())])
        }
    }
}

async fn wait_open(connection: &Connection, latch: &Latch, wait: Option<Span>) -> Result<(), Failure> {
    let wait = wait.map_or(Duration::MAX, Duration::from);
    match latch.wait(wait).await {
        Ok(latch) => print_latch(connection, &latch),
        Err(error) if error.error_code() == Some(ErrorCode::LatchClosed) => {
            report!("coracle: {error}");
            Err(Failure::Exit(if wait.is_zero() { CONDITION_FAILED } else { WAIT_TIMED_OUT }))
        }
        Err(error) if error.error_code() == Some(ErrorCode::LatchNotFound) && !wait.is_zero() => {
            report!("coracle: {error}");
            Err(Failure::Exit(WAIT_TIMED_OUT))
        }
        Err(error) => Err(error.into()),
    }
}

fn print_latch(connection: &Connection, latch: &LatchInfo) -> Result<(), Failure> {
    let missing: Vec<String> = latch.missing.iter().map(|id| readable(id.as_bytes())).collect();
    let fields = [
        ("left", latch.left.to_string()),
        ("of", latch.count.to_string()),
        ("open", latch.open.to_string()),
        ("missing", missing.join(" ")),
    ];
    connection.output().item(latch, &fields)
}
