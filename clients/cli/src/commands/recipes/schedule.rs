//! The `schedule` command, which manages schedules and runs a command for each of their runs.

mod definition;
mod inspect;

use clap::Subcommand;

use self::definition::DefinitionArgs;
use super::queue::worker::{self, Work, WorkerArgs};
use crate::support::connection::Connection;
use crate::support::exit::Failure;
use crate::support::list_args::AttentionListArgs;
use crate::support::name_args::NameOrPrefixArg;

const SET_EXAMPLES: &str = "Examples:
  coracle schedule set nightly --cron '12 3 * * *' --zone Europe/Berlin
  coracle schedule set sync --every 15m --jitter 1m
  coracle schedule set launch --at 2030-01-01T09:00:00Z --topic events --message go

Omitted options are reset to their defaults. The schedule keeps its recent runs, and stays paused if it was.";

const RUN_EXAMPLES: &str = "Examples:
  coracle schedule run nightly -- ./report.sh
  coracle schedule run nightly --cron '12 3 * * *' --zone Europe/Berlin -- ./report.sh
  coracle schedule run mail --every 1h --max-attempts 1 --starting-deadline 10m -- ./mail.sh

Start this on several machines. One of them runs the command for each due time, and another runs it again if that \
one dies. With --cron, --every or --at, it first creates or replaces the schedule, as `schedule set` does.

Unlike cron, a schedule tries a failing command up to five times, and starts a run no matter how late it is. --max-attempts and \
--starting-deadline change that.

`schedule run` works like `queue work` on the schedule's queue, with the same exit codes, retries, signals and variables. The \
command also gets CORACLE_SCHEDULE, CORACLE_SCHEDULE_TIME (the due time) and CORACLE_SCHEDULE_RUN (an ID that is \
the same in every attempt).

If the schedule gets another queue, the worker moves there, and also finishes the runs in the previous queue. If \
the schedule is deleted, the worker warns and waits for it. If the schedule publishes to a topic, the worker exits \
with code 4 once its running commands have ended.

Give each schedule a queue of its own, as it has by default. The command never runs for a message that is not from \
this schedule. Such a message is requeued with a warning, without counting a failure, and with a delay of up to 30 \
seconds. In a shared queue, that delays the runs of other schedules, and can make them skip due times.";

#[derive(Debug, Subcommand)]
pub enum ScheduleCommand {
    /// Create or replace a schedule
    #[command(after_help = SET_EXAMPLES)]
    Set(ScheduleSetArgs),
    /// Run a command for each due time, on one of the machines that run this
    #[command(after_help = RUN_EXAMPLES)]
    Run(Box<ScheduleRunArgs>),
    /// Show a schedule with its next times and recent runs
    #[command(after_help = "Example:\n  coracle schedule show nightly")]
    Show {
        /// Name of the schedule
        name: String,
    },
    /// List schedules
    #[command(after_help = "Examples:\n  coracle schedule ls\n  \
                            coracle schedule ls --attention      blocked, stuck, or the latest run failed or was missed")]
    Ls(AttentionListArgs),
    /// Stop firing until `schedule resume`
    #[command(after_help = "Example:\n  coracle schedule pause nightly")]
    Pause {
        /// Name of the schedule
        name: String,
    },
    /// Resume a schedule, without firing the times of the pause
    #[command(after_help = "Example:\n  coracle schedule resume nightly")]
    Resume {
        /// Name of the schedule
        name: String,
    },
    /// Start an extra run now, even if the schedule is paused
    #[command(after_help = "Example:\n  coracle schedule trigger nightly")]
    Trigger {
        /// Name of the schedule
        name: String,
    },
    /// Delete a schedule, but not the messages that it has sent
    #[command(
        visible_alias = "rm",
        after_help = "Examples:\n  coracle schedule delete nightly\n  coracle schedule delete --prefix app."
    )]
    Delete(NameOrPrefixArg),
}

#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("when").required(true).args(["cron", "every", "at"])))]
pub struct ScheduleSetArgs {
    /// Name of the schedule
    name: String,
    #[command(flatten)]
    definition: Box<DefinitionArgs>,
    /// Topic that gets the messages, instead of a queue
    #[arg(long, value_name = "NAME", conflicts_with = "queue")]
    topic: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct ScheduleRunArgs {
    /// Name of the schedule
    name: String,
    #[command(flatten)]
    definition: DefinitionArgs,
    #[command(flatten)]
    worker: WorkerArgs,
}

pub async fn run(connection: &Connection, schedule: ScheduleCommand) -> Result<(), Failure> {
    let client = connection.client()?;
    let output = connection.output();

    let shown = match schedule {
        ScheduleCommand::Set(ScheduleSetArgs { name, definition, topic }) => {
            let mut config = definition.into_config().unwrap_or_default();
            config.topic = topic;
            client.schedule(name).configure(&config).await?
        }
        ScheduleCommand::Show { name } => client.schedule(name).show().await?,
        ScheduleCommand::Pause { name } => client.schedule(name).pause().await?,
        ScheduleCommand::Resume { name } => client.schedule(name).resume().await?,
        ScheduleCommand::Run(args) => return work(connection, *args).await,
        ScheduleCommand::Ls(args) => {
            return args.print(connection, client.schedules().query(), inspect::HEADER, inspect::row).await;
        }
        ScheduleCommand::Trigger { name } => {
            let done = client.schedule(name).trigger().await?;
            return output.item(&done, &inspect::run_fields(&done.run));
        }
        ScheduleCommand::Delete(NameOrPrefixArg { name, prefix }) => {
            let done = match name {
                Some(name) => client.schedule(name).delete().await?,
                None => client.schedules().delete_prefix(&prefix.unwrap_or_default()).await?,
            };
            return output.item(&done, &[("deleted", done.deleted.to_string())]);
        }
    };

    output.item(&shown, &inspect::fields(&shown))
}

/// Implements `schedule run`.
async fn work(connection: &Connection, args: ScheduleRunArgs) -> Result<(), Failure> {
    let ScheduleRunArgs { name, definition, worker: mut options } = args;
    options.check()?;
    options.owner.get_or_insert_with(super::claim::default_owner);
    if connection.curl {
        return Err(Failure::Usage(
            "there is no curl command for `schedule run`; use --curl with `schedule set` and `queue work`"
                .to_owned(),
        ));
    }

    let client = connection.client()?;
    let schedule = client.schedule(&name);
    let shown = match definition.into_config() {
        Some(config) => schedule.configure(&config).await?,
        None => schedule.show().await?,
    };
    let queue = worker::queue_of(&name, shown.config)?;
    if shown.paused {
        report!("coracle: warning: the schedule is paused until `schedule resume` schedule={name}");
    }

    Box::pin(worker::supervise(client, &Work { queue, schedule: Some(name), options })).await
}
