//! The options that define a schedule, which `schedule set` and `schedule run` share.

use coracle_client::api::{Instant, ScheduleCatchUp, ScheduleConfig, ScheduleOverlap, Span, Value};

// A definition replaces the whole schedule, so every other option requires one of the `timing` group.
#[derive(Debug, clap::Args)]
pub struct DefinitionArgs {
    /// Cron expression with five fields, or six that start with the second, or a name such as @daily
    #[arg(long, value_name = "EXPRESSION", group = "timing")]
    cron: Option<String>,
    /// Interval between due times, which are its multiples since the Unix epoch
    #[arg(long, value_name = "DURATION", group = "timing")]
    every: Option<Span>,
    /// Single due time, such as 2030-01-01T09:00:00Z
    #[arg(long, value_name = "TIME", group = "timing")]
    at: Option<Instant>,
    /// IANA time zone of --cron, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE", requires = "timing", conflicts_with_all = ["every", "at"])]
    zone: Option<String>,
    /// Queue that gets the messages; `schedule run` needs one that is not shared [default: the schedule's name followed by .runs]
    #[arg(long, value_name = "NAME", requires = "timing")]
    queue: Option<String>,
    /// Value of each message [default: empty]
    #[arg(long, value_name = "TEXT", requires = "timing")]
    message: Option<String>,
    /// Content type of --message [default: text]
    #[arg(long, value_name = "TYPE", requires = "message")]
    content_type: Option<String>,
    /// What a due time does while the previous run is still active [default: skip, or allow for a topic]
    #[arg(long, value_enum, value_name = "POLICY", requires = "timing")]
    on_overlap: Option<OverlapArg>,
    /// Which of the times that are later than --catch-up-grace still fire [default: last]
    #[arg(long, value_enum, value_name = "POLICY", requires = "timing")]
    catch_up: Option<CatchUpArg>,
    /// Maximum number of times that `--catch-up all` fires, at most 100 [default: 10]
    #[arg(long, value_name = "N", requires = "catch_up")]
    catch_up_limit: Option<u32>,
    /// How late a time can be and still fire regardless of --catch-up; the schedule's `grace` [default: 1m]
    // This cannot be called --grace, which is the time between SIGTERM and SIGKILL in every command that runs another.
    #[arg(long, value_name = "DURATION", requires = "timing")]
    catch_up_grace: Option<Span>,
    /// Upper bound of a pseudo-random delay of each time, at most the time between two runs [default: 0s]
    #[arg(long, value_name = "DURATION", requires = "timing")]
    jitter: Option<Span>,
    /// Time after which a run that no worker has started is missed [default: no limit]
    #[arg(long, value_name = "DURATION", requires = "timing")]
    starting_deadline: Option<Span>,
    /// Number of failed attempts after which a run fails; 1 never retries, like cron [default: the queue's setting, normally 5]
    #[arg(long, value_name = "N", requires = "timing")]
    max_attempts: Option<u32>,
    /// Priority of the messages in a priority queue, from 0 to 9 [default: 0]
    #[arg(long, value_name = "N", requires = "timing")]
    priority: Option<u8>,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum OverlapArg {
    /// Send no message
    Skip,
    /// Run after the earlier runs have ended
    Queue,
    /// Run at once
    Allow,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum CatchUpArg {
    /// The last one, unless a later time is due anyway
    Last,
    /// The last ones, up to --catch-up-limit
    All,
    /// None of them
    None,
}

impl DefinitionArgs {
    /// Returns the configuration, or `None` if the options define no schedule.
    pub fn into_config(self) -> Option<ScheduleConfig> {
        if self.cron.is_none() && self.every.is_none() && self.at.is_none() {
            return None;
        }

        let mut config = ScheduleConfig::default();
        config.cron = self.cron;
        config.every = self.every;
        config.at = self.at;
        config.zone = self.zone;
        config.queue = self.queue;
        config.message = self.message.map(|text| match self.content_type {
            Some(content_type) => Value::new(text, content_type).into(),
            None => Value::from(text.as_str()).into(),
        });
        config.on_overlap = self.on_overlap.map(|policy| match policy {
            OverlapArg::Skip => ScheduleOverlap::Skip,
            OverlapArg::Queue => ScheduleOverlap::Queue,
            OverlapArg::Allow => ScheduleOverlap::Allow,
        });
        config.catch_up = self.catch_up.map(|policy| match policy {
            CatchUpArg::Last => ScheduleCatchUp::Last,
            CatchUpArg::All => ScheduleCatchUp::All,
            CatchUpArg::None => ScheduleCatchUp::None,
        });
        config.catch_up_limit = self.catch_up_limit;
        config.grace = self.catch_up_grace;
        config.jitter = self.jitter;
        config.starting_deadline = self.starting_deadline;
        config.max_attempts = self.max_attempts;
        config.priority = self.priority;
        Some(config)
    }
}
