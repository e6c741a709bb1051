//! Defines the arguments that filter and count the objects of the `ls` commands, and prints the result.

use coracle_client::ListQuery;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::support::connection::Connection;
use crate::support::exit::Failure;
use crate::support::name_args::PrefixArg;

// Doc comments on these structs would become the help text of the commands that use them.
#[derive(Debug, clap::Args)]
pub struct FilterArgs {
    /// Text that the name must contain, ignoring case
    #[arg(long, value_name = "TEXT")]
    contains: Option<String>,
    /// Print only the number of matches
    #[arg(long)]
    count: bool,
}

#[derive(Debug, clap::Args)]
pub struct ListArgs {
    #[command(flatten)]
    prefix: PrefixArg,
    #[command(flatten)]
    filter: FilterArgs,
}

#[derive(Debug, clap::Args)]
pub struct AttentionListArgs {
    #[command(flatten)]
    list: ListArgs,
    /// List only those that have a problem or are worth a look, such as locks with waiters. `coracle summary` shows the problems
    #[arg(long)]
    attention: bool,
}

impl FilterArgs {
    /// Returns the matching objects. With `--count`, prints their number and returns `None`.
    async fn fetch<T: DeserializeOwned>(
        &self,
        connection: &Connection,
        mut query: ListQuery<T>,
    ) -> Result<Option<Vec<T>>, Failure> {
        if let Some(text) = &self.contains {
            query = query.contains(text);
        }
        if self.count {
            return print_count(connection, query.count().await?).map(|()| None);
        }
        Ok(Some(query.all().await?))
    }

    /// Prints the matching objects, or their number.
    pub async fn print<T: DeserializeOwned + Serialize>(
        &self,
        connection: &Connection,
        query: ListQuery<T>,
        header: &[&str],
        row: impl Fn(&T) -> Vec<String>,
    ) -> Result<(), Failure> {
        let found = self.fetch(connection, query).await?;
        found.map_or(Ok(()), |found| connection.output().list(&found, header, row))
    }
}

impl ListArgs {
    /// Prints the matching objects, or their number.
    pub async fn print<T: DeserializeOwned + Serialize>(
        &self,
        connection: &Connection,
        query: ListQuery<T>,
        header: &[&str],
        row: impl Fn(&T) -> Vec<String>,
    ) -> Result<(), Failure> {
        self.filter.print(connection, query.prefix(self.prefix.text()?), header, row).await
    }
}

impl AttentionListArgs {
    /// Returns the matching objects. With `--count`, prints their number and returns `None`.
    pub async fn fetch<T: DeserializeOwned>(
        &self,
        connection: &Connection,
        query: ListQuery<T>,
    ) -> Result<Option<Vec<T>>, Failure> {
        let query = query.prefix(self.list.prefix.text()?);
        self.list.filter.fetch(connection, if self.attention { query.attention() } else { query }).await
    }

    /// Prints the matching objects, or their number.
    pub async fn print<T: DeserializeOwned + Serialize>(
        &self,
        connection: &Connection,
        query: ListQuery<T>,
        header: &[&str],
        row: impl Fn(&T) -> Vec<String>,
    ) -> Result<(), Failure> {
        let found = self.fetch(connection, query).await?;
        found.map_or(Ok(()), |found| connection.output().list(&found, header, row))
    }
}

/// Prints the result of `--count`.
pub fn print_count(connection: &Connection, (count, revision): (u64, u64)) -> Result<(), Failure> {
    let fields = [("count", count.to_string()), ("revision", revision.to_string())];
    connection.output().item(&json!({"count": count, "revision": revision}), &fields)
}
