//! Filters and counts sessions and the objects of any recipe, in short reads of the state at one revision.
//!
//! A scan finds names only, and its caller reads the few objects that it returns. One scan examines a bounded number of
//! objects, so it may stop before it has found any. [`ScanResult::resume_after`] tells where the next one starts.

mod problems;
mod slice;

use std::time::Duration;

use coracle_store::{HistoryError, Revision};

pub use self::problems::Problems;
use self::slice::{Examined, Verdict};
use crate::App;
use crate::attention::{self, Assessment, FAMILIES, Rules};
use crate::auth::ReadFilter;
use crate::request::text_filter::TextFilter;
use crate::resources::session;

/// The maximum number of objects or keys that one request examines.
pub const MAX_SCANNED: u64 = 20_000;
/// A scan releases the state lock and yields after this time.
pub(crate) const SLICE_TIME: Duration = Duration::from_micros(250);
/// A scan also stops after this many reads of the state, because some objects cost far more than others.
pub(crate) const MAX_SLICES: usize = 4_000;

/// The name of the sessions' resource type.
pub const SESSIONS: &str = "sessions";

/// Returns whether objects of this resource type can need attention.
#[must_use]
pub fn has_attention_filter(family: &str) -> bool {
    FAMILIES.contains(&family)
}

/// The conditions that an object must meet, in addition to its prefix.
#[derive(Debug, Clone, Default)]
pub struct ObjectFilter {
    /// Text in the name. For a session, in its name or ID.
    pub contains: Option<TextFilter>,
    /// Only objects that have a problem or are [notable](Assessment::is_notable).
    pub attention: bool,
    /// Only the object whose name is the prefix.
    pub is_exact: bool,
}

/// The parameters of one scan.
#[derive(Clone, Copy)]
pub struct ObjectScan<'a> {
    /// A recipe's name, or [`SESSIONS`].
    pub family: &'a str,
    pub prefix: &'a str,
    pub filter: &'a ObjectFilter,
    /// Hides other principals' sessions. They are not counted as scanned, and a scan never stops at one, because that
    /// would reveal its ID. For a recipe, the caller has authorized the whole prefix.
    pub read_filter: Option<&'a ReadFilter>,
    /// Start after this name.
    pub after: Option<&'a str>,
    /// Read as of this revision.
    pub at: Option<Revision>,
    /// Stop after this many matches.
    pub limit: usize,
}

/// What one scan found.
#[derive(Debug, Default)]
pub struct ScanResult {
    /// The matching names or session IDs, in order.
    pub names: Vec<String>,
    /// The problems of those objects, with [`ObjectFilter::attention`].
    pub problems: Problems,
    /// The number of objects that were examined.
    pub scanned: u64,
    /// The number of those that would match without [`ObjectFilter::attention`].
    total: u64,
    /// See [`FamilyCount::topic_batches`].
    topic_batches: usize,
    /// The last name that was examined, if there are more.
    pub resume_after: Option<String>,
    pub revision: Revision,
}

impl ObjectScan<'_> {
    /// Scans until it has `limit` matches, or reaches [`MAX_SCANNED`] or the end.
    ///
    /// # Errors
    /// The revision cannot be read.
    pub async fn run(self, app: &App) -> Result<ScanResult, HistoryError> {
        let mut found = ScanResult::default();
        let mut after = self.after.map(str::to_owned);
        let mut slices = 0;
        let rules = if self.filter.attention { Some(Rules::current(app, self.family).await) } else { None };
        let mut reader = app.node.pinned_reader(self.at);

        let starts_family = self.prefix.is_empty() && self.after.is_none() && !self.filter.is_exact;
        if self.filter.attention
            && starts_family
            && let Some(overflow) = reader.read(|view| attention::losses::overflow(view, self.family)).await?
        {
            found.problems.add(overflow);
        }

        loop {
            let mut slice =
                reader.read(|view| self.read_slice(view, rules.as_ref(), after.as_deref())).await?;
            slice.judge_sessions(app).await;
            found.revision = slice.revision;
            slices += 1;

            for Examined { name, verdict } in slice.objects {
                let is_spent = found.scanned == MAX_SCANNED || (slices > MAX_SLICES && found.scanned > 0);
                if is_spent || found.names.len() == self.limit {
                    return Ok(found);
                }

                found.scanned += 1;
                found.total += u64::from(!matches!(verdict, Verdict::Excluded));
                let Assessment { problems, is_notable } = match verdict {
                    Verdict::Assessed(assessment) => assessment,
                    Verdict::Match => Assessment { problems: Vec::new(), is_notable: true },
                    Verdict::Topic(rules) => {
                        let before = slices;
                        let assessment =
                            attention::topic::assess(&rules, &mut reader, &name, slice.revision, &mut slices)
                                .await?;
                        found.topic_batches += slices - before;
                        assessment
                    }
                    Verdict::Excluded | Verdict::Session(_) => Assessment::default(),
                };

                if is_notable || !problems.is_empty() {
                    found.names.push(name.clone());
                }
                for problem in problems {
                    found.problems.add(problem);
                }
                found.resume_after = Some(name);
            }

            if slice.resume_after.is_none() {
                return Ok(ScanResult { resume_after: None, ..found });
            }
            after = slice.resume_after;
            tokio::task::yield_now().await;
        }
    }
}

impl slice::ScanSlice {
    /// Decides which sessions need attention. Only the leader knows how long ago a session was renewed.
    async fn judge_sessions(&mut self, app: &App) {
        let undecided = self.objects.iter_mut().filter_map(|object| match &object.verdict {
            Verdict::Session(session) => Some((session.clone(), &mut object.verdict)),
            _ => None,
        });
        let undecided: Vec<_> = undecided.collect();
        let ids: Vec<_> = undecided.iter().map(|(session, _)| session.id).collect();
        for ((it, verdict), valid_for) in undecided.into_iter().zip(app.remaining_ttls(&ids).await) {
            *verdict = Verdict::Assessed(attention::assess_session(&it, session::is_suspect(&it, valid_for)));
        }
    }
}

/// The numbers of objects of one resource type.
#[derive(Debug, Clone, Default)]
pub struct FamilyCount {
    pub total: u64,
    /// The number that match [`ObjectFilter::attention`]. `None` if the resource type has no such filter.
    pub attention: Option<u64>,
    pub problems: Problems,
    /// The number of batches of subscriptions and messages that were read, a cost that `total` does not reflect.
    pub topic_batches: usize,
}

/// Counts all sessions, or all objects of a recipe, in this node's state and regardless of permissions.
///
/// # Errors
/// The revision was compacted before the count finished.
pub async fn count_family(app: &App, family: &str) -> Result<FamilyCount, HistoryError> {
    let filter = ObjectFilter { attention: true, ..ObjectFilter::default() };
    let mut count = FamilyCount::default();
    let mut attention = 0;
    let mut after = None::<String>;
    let mut at = None;

    loop {
        let prefix = "";
        let filter = &filter;
        let limit = usize::MAX;
        let scan =
            ObjectScan { family, prefix, filter, read_filter: None, after: after.as_deref(), at, limit };
        let found = scan.run(app).await?;

        count.total += found.total;
        count.topic_batches += found.topic_batches;
        attention += found.names.len() as u64;
        count.problems.merge(found.problems);

        after = found.resume_after;
        at = Some(found.revision);
        if after.is_none() {
            return Ok(FamilyCount { attention: has_attention_filter(family).then_some(attention), ..count });
        }
    }
}
