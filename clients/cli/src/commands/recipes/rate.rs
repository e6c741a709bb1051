//! The `rate` command, which takes tokens from rate limits, and inspects and resets them.

use clap::Subcommand;
use coracle_client::api::{Rate, Span};

use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::exit::{CONDITION_FAILED, Failure};
use crate::support::list_args::ListArgs;

const TAKE_EXAMPLES: &str = "Examples:
  coracle rate take mail --rate 100/1m && ./send.sh
  coracle rate take mail --rate 100/1m --burst 20 --wait 5s && ./send.sh

The exit code is 0 if the take is allowed, and 4 if it is denied, with or without --wait. A denied take consumes \
no tokens. Callers that wait are served in order of arrival, and one whose tokens would not arrive within --wait is \
denied at once.";

#[derive(Debug, Subcommand)]
pub enum RateCommand {
    /// Take tokens from a rate limit; exits with code 4 if denied
    #[command(after_help = TAKE_EXAMPLES)]
    Take(RateTakeArgs),
    /// Show a rate limit without taking a token; exits with code 3 if it is idle, and therefore full
    #[command(after_help = "Example:\n  coracle rate show mail")]
    Show {
        /// Name of the rate limit
        name: String,
    },
    /// List the rate limits that are in use
    #[command(after_help = "Example:\n  coracle rate ls mail.")]
    Ls(ListArgs),
    /// Refill a rate limit's bucket
    #[command(after_help = "Example:\n  coracle rate reset mail")]
    Reset {
        /// Name of the rate limit
        name: String,
    },
}

#[derive(Debug, clap::Args)]
pub struct RateTakeArgs {
    /// Name of the rate limit
    name: String,
    /// Rate at which the bucket refills, such as 100/1m
    #[arg(long, value_name = "COUNT/PERIOD")]
    rate: Rate,
    /// Number of tokens in a full bucket [default: the count of --rate]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    burst: Option<u64>,
    /// Number of tokens to take, at most --burst [default: 1]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    tokens: Option<u64>,
    /// How long to wait for the tokens, up to 10m [default: do not wait]
    #[arg(long, value_name = "DURATION")]
    wait: Option<Span>,
}

pub async fn run(connection: &Connection, rate: RateCommand) -> Result<(), Failure> {
    match rate {
        RateCommand::Take(args) => take(connection, args).await,
        RateCommand::Show { name } => {
            let limit = connection.client()?.rates().show(&name).await?;
            let fields = [
                ("remaining", limit.remaining.to_string()),
                ("rate", limit.rate.to_string()),
                ("burst", limit.burst.to_string()),
                ("full at", limit.full_at.to_string()),
            ];
            connection.output().item(&limit, &fields)
        }
        RateCommand::Ls(args) => {
            let header = ["NAME", "RATE", "BURST", "REMAINING", "FULL AT"];
            args.print(connection, connection.client()?.rates().query(), &header, |limit| {
                vec![
                    readable(limit.name.as_bytes()),
                    limit.rate.to_string(),
                    limit.burst.to_string(),
                    limit.remaining.to_string(),
                    limit.full_at.to_string(),
                ]
            })
            .await
        }
        RateCommand::Reset { name } => {
            let done = connection.client()?.rates().reset(&name).await?;
            connection.output().item(&done, &[("reset", done.deleted.to_string())])
        }
    }
}

async fn take(connection: &Connection, args: RateTakeArgs) -> Result<(), Failure> {
    let mut limiter = connection.client()?.rate(&args.name, args.rate);
    if let Some(burst) = args.burst {
        limiter = limiter.burst(burst);
    }
    let mut take = limiter.take();
    if let Some(tokens) = args.tokens {
        take = take.tokens(tokens);
    }
    if let Some(wait) = args.wait {
        take = take.wait(wait.into());
    }

    let taken = take.await?;
    let fields = [
        ("allowed", taken.allowed.to_string()),
        ("remaining", taken.remaining.to_string()),
        ("retry after", taken.retry_after.to_string()),
    ];
    let printed = connection.output().item(&taken, &fields);
    if taken.allowed {
        return printed;
    }

    // A closed pipe counts as success, which must not hide a denial.
    let name = args.name;
    let retry_after = taken.retry_after;
    Err(Failure::Coded(
        CONDITION_FAILED,
        format!("the rate limit is used up name={name} retry_after={retry_after}"),
    ))
}
