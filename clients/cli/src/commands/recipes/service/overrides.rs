//! The commands that take an instance out of rotation, put it back, and override its weight.

use coracle_client::api::InstanceInfo;

use crate::support::connection::Connection;
use crate::support::exit::Failure;

#[derive(Debug, clap::Args)]
pub struct InstanceArgs {
    /// Name of the service
    name: String,
    /// ID of the instance
    id: String,
}

#[derive(Debug, clap::Args)]
pub struct DisableArgs {
    #[command(flatten)]
    instance: InstanceArgs,
    /// Reason, which `service show` displays
    #[arg(long, value_name = "TEXT")]
    note: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct WeightArgs {
    #[command(flatten)]
    instance: InstanceArgs,
    /// Relative share of the traffic, from 0 to 1000
    #[arg(required_unless_present = "reset", value_parser = clap::value_parser!(u16).range(..=1000))]
    weight: Option<u16>,
    /// Restore the weight that the instance reports
    #[arg(long, conflicts_with = "weight")]
    reset: bool,
}

pub async fn disable(
    connection: &Connection,
    DisableArgs { instance, note }: DisableArgs,
) -> Result<(), Failure> {
    let service = connection.client()?.service(instance.name);
    print(connection, &service.disable_instance(&instance.id, note.as_deref()).await?)
}

pub async fn enable(connection: &Connection, InstanceArgs { name, id }: InstanceArgs) -> Result<(), Failure> {
    print(connection, &connection.client()?.service(name).enable_instance(&id).await?)
}

pub async fn weight(connection: &Connection, args: WeightArgs) -> Result<(), Failure> {
    let InstanceArgs { name, id } = args.instance;
    let service = connection.client()?.service(name);
    let instance = match args.weight {
        Some(weight) => service.set_instance_weight(&id, weight).await?,
        None => service.reset_instance_weight(&id).await?,
    };
    print(connection, &instance)
}

/// Reports the overrides of an instance that is gone, and the commands that end them.
pub fn report_kept(instance: &InstanceInfo) {
    let id = &instance.id;
    if instance.own_status.is_some() {
        report!("coracle: an instance is gone, and stays disabled until `service enable` id={id:?}");
    }
    if instance.own_weight.is_some() {
        let weight = instance.weight;
        report!(
            "coracle: an instance is gone, and keeps its weight until `service weight --reset` id={id:?} weight={weight}"
        );
    }
}

fn print(connection: &Connection, instance: &InstanceInfo) -> Result<(), Failure> {
    let fields = [("status", instance.status.as_str().to_owned()), ("weight", instance.weight.to_string())];
    connection.output().item(instance, &fields)
}
