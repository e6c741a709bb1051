//! The `fence` command, which checks fencing tokens on behalf of stores that cannot check them.

use clap::Subcommand;

use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::exit::Failure;
use crate::support::list_args::ListArgs;
use crate::support::name_args::NameOrPrefixArg;

#[derive(Debug, Subcommand)]
pub enum FenceCommand {
    /// Check a fencing token; exits with code 4 if the resource has seen a newer one
    #[command(
        after_help = "Example:\n  coracle fence check printer-7 \"$CORACLE_LOCK_TOKEN\" && lp report.pdf"
    )]
    Check {
        /// Name of the fenced resource
        resource: String,
        /// Fencing token of the client that is about to write
        #[arg(value_name = "TOKEN")]
        of: u64,
    },
    /// List fenced resources
    #[command(after_help = "Example:\n  coracle fence ls -o ndjson")]
    Ls(ListArgs),
    /// Show the newest fencing token that a resource has seen
    #[command(after_help = "Example:\n  coracle fence show printer-7")]
    Show {
        /// Name of the fenced resource
        resource: String,
    },
    /// Delete the fencing token recorded for a resource
    #[command(
        visible_alias = "rm",
        after_help = "Examples:\n  coracle fence delete printer-7\n  coracle fence delete --prefix build-"
    )]
    Delete(NameOrPrefixArg),
}

pub async fn run(connection: &Connection, fence: FenceCommand) -> Result<(), Failure> {
    let client = connection.client()?;

    match fence {
        FenceCommand::Check { resource, of } => {
            let passed = client.fence(&resource).check(of).await?;
            let before = passed.previous.map_or_default(|token| token.to_string());
            connection.output().item(&passed, &[("token", passed.token.to_string()), ("before", before)])
        }
        FenceCommand::Ls(args) => {
            let query = client.fences().query();
            args.print(connection, query, &["RESOURCE", "TOKEN"], |fence| {
                vec![readable(fence.name.as_bytes()), fence.token.to_string()]
            })
            .await
        }
        FenceCommand::Show { resource } => {
            let fence = client.fence(&resource).show().await?;
            connection.output().item(&fence, &[("token", fence.token.to_string())])
        }
        FenceCommand::Delete(NameOrPrefixArg { name, prefix }) => {
            let deleted = match name {
                Some(name) => client.fence(&name).delete().await?,
                None => client.fences().delete_prefix(&prefix.unwrap_or_default()).await?,
            };
            connection.output().item(&deleted, &[("deleted", deleted.deleted.to_string())])
        }
    }
}
