//! The rules for which objects need an operator's attention. The summary, the lists, the console's pages and the alerts
//! all use them, and `docs/reference/attention.md` states them for users.
//!
//! A rule fires on harm, not on activity: a busy object that makes progress has no problem. A message names no other
//! object than its own, because all callers share it, and each may read different ones.

mod claims;
mod generation;
mod kind;
pub mod losses;
mod queue;
mod schedule;
mod service;
pub(crate) mod topic;

use coracle_api::AttentionItem;
use coracle_raft::node::ReadBudget;
use coracle_recipes::survey::SurveyedObject;
use coracle_recipes::{self as recipes, election, lock, semaphore};
use coracle_store::{Millis, ResourceType, Revision, Session, Timestamp, View};

use crate::App;
use crate::auth::ReadFilter;
use crate::calendar::instant;
use crate::cluster::summary::{NEARLY_USED_PERCENT, percent};
pub use kind::Kind;
pub(crate) use kind::{is_critical, rank};

/// The resource types that have rules.
pub const FAMILIES: [&str; 8] = [
    lock::NAME,
    semaphore::NAME,
    election::NAME,
    recipes::queue::NAME,
    recipes::schedule::NAME,
    recipes::service::NAME,
    recipes::topic::NAME,
    crate::request::scan::SESSIONS,
];

/// Work that is being consumed may wait this many times as long as work that is not.
const BACKLOG_FACTOR: u64 = 3;

/// What the rules found out about one object.
#[derive(Debug, Default)]
pub(crate) struct Assessment {
    pub problems: Vec<AttentionItem>,
    /// The object is in a state that is worth a look, even if it does no harm yet. For example, a lock has a waiter.
    pub is_notable: bool,
}

/// A moment in the past. Whatever has waited since then has waited too long.
#[derive(Debug, Clone, Copy)]
struct Cutoff {
    time: Timestamp,
    /// No later revision was written by that time. It is too high if the history does not reach back that far.
    revision: Revision,
}

/// The rules, as of one moment.
#[derive(Debug, Clone, Copy)]
pub struct Rules {
    now: Timestamp,
    /// For work that makes no progress.
    stalled: Cutoff,
    /// For work that waits although its consumers are active.
    backlog: Cutoff,
    used_bytes: u64,
    quota_bytes: u64,
}

impl Rules {
    /// Returns the rules for the objects of `family` at the current log time, which advances also without writes.
    pub async fn current(app: &App, family: &str) -> Self {
        let now = app.node.log_time();
        let patience =
            u64::try_from(app.config.attention_after.as_duration().as_millis()).unwrap_or(u64::MAX);
        let cutoff = async |factor: u64| {
            let time = before(now, Millis(patience.saturating_mul(factor)));
            // Only the rules for queues need the revision, and finding it may take a read from the disk.
            let revision =
                if family == recipes::queue::NAME { app.node.revision_at(time).await.ok() } else { None };
            Cutoff { time, revision: revision.unwrap_or(Revision(u64::MAX)) }
        };

        let (used_bytes, quota_bytes) =
            app.node.read(|store| (store.live_bytes(), store.settings().quota_bytes));

        let rules = async {
            Self {
                now,
                stalled: cutoff(1).await,
                backlog: cutoff(BACKLOG_FACTOR).await,
                used_bytes,
                quota_bytes,
            }
        };
        ReadBudget::DETAIL.scope(Box::pin(rules)).await
    }

    /// Reports a queue or topic that takes half of the quota, or a twentieth of one that is nearly used.
    fn fills_quota(&self, subject: Subject<'_>, bytes: u64, remedy: &str) -> Option<AttentionItem> {
        let share = percent(bytes, self.quota_bytes);
        let least = if percent(self.used_bytes, self.quota_bytes) >= NEARLY_USED_PERCENT { 5 } else { 50 };
        (share >= least).then(|| {
            let text = format!(
                "takes about {share}% of the storage quota. A full quota rejects the messages of all producers. {remedy} \
                 with {}.",
                subject.command("config")
            );
            subject.problem(Kind::FillsQuota, None, &text)
        })
    }

    /// Assesses an object of any recipe except topics, which take several reads: see [`topic::assess`].
    pub(crate) fn assess(
        &self,
        view: View<'_>,
        resource_type: ResourceType,
        object: &SurveyedObject<'_>,
        read_filter: Option<&ReadFilter>,
    ) -> Assessment {
        let name = object.name.as_str();
        match resource_type {
            lock::RESOURCE_TYPE if object.is_contended() => claims::assess_lock(self, view, name),
            semaphore::RESOURCE_TYPE if object.is_contended() => claims::assess_semaphore(self, view, name),
            election::RESOURCE_TYPE => {
                Assessment { problems: Vec::new(), is_notable: object.is_leaderless() }
            }
            recipes::queue::RESOURCE_TYPE => queue::assess(self, view, name, read_filter),
            recipes::schedule::RESOURCE_TYPE => schedule::assess(self, view, name),
            recipes::service::RESOURCE_TYPE => service::assess(self, view, name),
            _ => Assessment::default(),
        }
    }
}

/// A session that is suspect is only notable, because a client that never renews lets its session expire on purpose.
pub(crate) fn assess_session(session: &Session, is_suspect: bool) -> Assessment {
    let problems = session.stalled.map(|since| {
        let id = session.id.to_string();
        let subject = Subject::new(crate::request::scan::SESSIONS, &id);
        let text = format!(
            "is alive, but reports no progress. See what it holds with {}, and restart its process if it hangs.",
            subject.command("show")
        );
        subject.problem(Kind::Stalled, Some(since), &text)
    });
    Assessment { problems: problems.into_iter().collect(), is_notable: is_suspect }
}

/// The object that a problem is about.
#[derive(Clone, Copy)]
pub(crate) struct Subject<'a> {
    family: &'static str,
    name: &'a str,
}

impl<'a> Subject<'a> {
    fn new(family: &'static str, name: &'a str) -> Self {
        Self { family, name }
    }

    /// `text` continues a sentence that begins with the object, and ends with the remedy.
    fn problem(self, kind: Kind, since: Option<Timestamp>, text: &str) -> AttentionItem {
        let mut item = kind.item(format!("The {} {} {text}", noun(self.family), quoted(self.name)));
        item.family = Some(self.family.to_owned());
        item.name = Some(self.name.to_owned());
        item.since = since.map(instant);
        item
    }

    /// Returns a command line for the object, in backticks. `words` are the subcommand and its flags.
    fn command(self, words: &str) -> String {
        let separator = if self.name.starts_with('-') { "-- " } else { "" };
        format!("`coracle {} {words} {separator}{}`", noun(self.family), shell_word(self.name))
    }
}

/// Puts a name between backticks, in such a way that it cannot end them or pass for a command.
pub(crate) fn quoted(name: &str) -> String {
    let is_word = !name.contains(|it: char| it.is_whitespace() || it.is_control() || it == '`');
    format!("`{}`", if is_word { name.to_owned() } else { shell_word(name) })
}

/// Quotes a name for a shell. Characters that cannot be printed between backticks on one line are escaped as bytes.
fn shell_word(name: &str) -> String {
    let is_printable = !name.contains(|it: char| it.is_control() || it == '`');
    if let Some(quoted) = shlex::try_quote(name).ok().filter(|_| is_printable) {
        return quoted.into();
    }

    let escape = |byte: u8| {
        if byte.is_ascii_alphanumeric() { char::from(byte).to_string() } else { format!("\\x{byte:02x}") }
    };
    format!("$'{}'", name.bytes().map(escape).collect::<String>())
}

/// The singular of one of the [`FAMILIES`], which is also its command.
pub(crate) fn noun(family: &str) -> &str {
    family.strip_suffix('s').unwrap_or(family)
}

/// Formats a count with its noun, such as "1 waiter" or "2 waiters".
pub(crate) fn quantity(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

fn before(time: Timestamp, span: Millis) -> Timestamp {
    Timestamp(time.0.saturating_sub(span.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_in_a_sentence_is_no_command() {
        assert_eq!(quoted("orders.*"), "`orders.*`");
        assert_eq!(quoted("rm x"), "`'rm x'`");
        assert_eq!(quoted("a`z"), r"`$'a\x60z'`");
    }

    #[test]
    fn a_name_in_a_command_is_one_argument() {
        for (name, expected) in [
            ("mail", "`coracle queue show mail`"),
            ("a b; c", "`coracle queue show 'a b; c'`"),
            ("--help", "`coracle queue show -- --help`"),
            ("a`z", r"`coracle queue show $'a\x60z'`"),
            ("a\nz", r"`coracle queue show $'a\x0az'`"),
        ] {
            assert_eq!(Subject::new("queues", name).command("show"), expected);
        }
    }
}
