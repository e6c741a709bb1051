//! The `dismiss` commands of queues, topics and services, which end the problems about past losses.

use coracle_client::Dismissal;

use crate::support::connection::Connection;
use crate::support::exit::{CONDITION_FAILED, Failure};

#[derive(Debug, clap::Args)]
#[group(skip)]
#[command(group(clap::ArgGroup::new("problems").required(true).args(["name", "prefix", "unlisted"])))]
pub struct DismissArgs {
    /// Name whose problem is dismissed
    name: Option<String>,
    /// Dismiss the problems of all names that start with this prefix, which may be empty
    #[arg(long)]
    prefix: Option<String>,
    /// Dismiss the losses for which the list had no space
    #[arg(long)]
    unlisted: bool,
    /// Number of lost messages that you have seen. If more are lost by now, nothing is dismissed
    #[arg(long, value_name = "N", conflicts_with = "prefix")]
    lost: Option<u64>,
}

impl DismissArgs {
    /// `named` selects the problem of one object of the resource type `family`.
    pub async fn run(
        &self,
        connection: &Connection,
        family: &str,
        named: impl FnOnce(&str) -> Result<Dismissal, Failure>,
    ) -> Result<(), Failure> {
        let mut dismissal = match (&self.name, &self.prefix) {
            (Some(name), _) => named(name)?,
            (None, Some(prefix)) => Dismissal::prefix(family, prefix),
            (None, None) => Dismissal::unlisted(family),
        };

        if let Some(lost) = self.lost {
            dismissal = dismissal.lost(lost);
        }

        let done = connection.client()?.cluster().dismiss(&dismissal).await?;
        connection.output().item(&done, &[("dismissed", done.deleted.to_string())])?;
        if done.deleted == 0 && self.lost.is_some() {
            let why = "the problem has ended, or more messages were lost meanwhile; see `coracle summary`";
            return Err(Failure::Coded(CONDITION_FAILED, why.to_owned()));
        }
        if done.deleted == 0 {
            report!("coracle: there was no such problem to dismiss; `coracle summary` lists the problems");
        }
        Ok(())
    }
}
