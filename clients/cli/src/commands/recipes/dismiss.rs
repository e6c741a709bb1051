//! The `dismiss` commands of queues, topics and services, which end the problems about past losses.

use coracle_client::Dismissal;

use crate::support::connection::Connection;
use crate::support::exit::Failure;

#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
pub struct DismissArgs {
    /// Name whose problem is dismissed
    name: Option<String>,
    /// Dismiss the problems of all names that start with this prefix, which may be empty
    #[arg(long)]
    prefix: Option<String>,
    /// Dismiss the losses for which the list had no space
    #[arg(long)]
    unlisted: bool,
}

impl DismissArgs {
    /// `named` selects the problem of one object of the resource type `family`.
    pub async fn run(
        &self,
        connection: &Connection,
        family: &str,
        named: impl FnOnce(&str) -> Result<Dismissal, Failure>,
    ) -> Result<(), Failure> {
        let dismissal = match (&self.name, &self.prefix) {
            (Some(name), _) => named(name)?,
            (None, Some(prefix)) => Dismissal::prefix(family, prefix),
            (None, None) => Dismissal::unlisted(family),
        };

        let done = connection.client()?.cluster().dismiss(&dismissal).await?;
        if done.deleted == 0 {
            report!("coracle: there was no such problem to dismiss; `coracle summary` lists the problems");
        }
        connection.output().item(&done, &[("dismissed", done.deleted.to_string())])
    }
}
