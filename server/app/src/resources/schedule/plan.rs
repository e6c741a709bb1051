//! Decides what to do about a schedule's next due time: fire it, or count it and those after it as missed.

use coracle_recipes::schedule::{Action, CatchUp, Schedule, UPCOMING};
use coracle_store::Timestamp;

use super::time_text;
use super::timetable::Timetable;

/// The most times that one step examines. A longer downtime takes several steps.
const MAX_EXAMINED: usize = 5_000;

pub(super) fn next_action(
    name: &str,
    Schedule { definition, state, .. }: &Schedule,
    due: Timestamp,
    now: Timestamp,
) -> Action {
    let timetable = match Timetable::new(&definition.timing) {
        Ok(timetable) => timetable,
        // Another node accepted a zone that this node's time zone data lacks.
        Err(reason) => return Action::Postpone(reason.into()),
    };

    let after = |time: Timestamp| timetable.unfired_after(time.max(state.timing_starts), state);
    let upcoming = |time| after(time).take(UPCOMING).collect();
    let is_late = |time: &Timestamp| now.since(definition.fires_at(name, *time)) > definition.grace;
    let late: Vec<_> =
        std::iter::once(due).chain(after(due)).take_while(is_late).take(MAX_EXAMINED).collect();

    let is_later_time_due = || late.last().and_then(|last| after(*last).next()).is_some_and(|it| it <= now);
    let saved = match definition.catch_up {
        CatchUp::None => 0,
        CatchUp::Last => usize::from(!is_later_time_due()),
        CatchUp::All(limit) => limit as usize,
    };
    let owed = late.iter().filter(|time| Some(**time) > state.catches_up_after).count();

    match &late[..late.len() - saved.min(owed)] {
        [] => Action::Fire(time_text(due), upcoming(due)),
        missed @ [.., last] => {
            Action::Miss { count: missed.len() as u64, last: *last, following: upcoming(*last) }
        }
    }
}

#[cfg(test)]
mod tests {
    use coracle_recipes::schedule::{Definition, Overlap, State, Target, Timing};
    use coracle_store::{ContentType, Millis, Revision};

    use super::*;

    const HOUR: u64 = 3_600_000;

    /// Plans an hourly schedule from hour 1 until it has caught up. Returns the hours that fired, and the missed count.
    fn catch_up(catch_up: CatchUp, now: u64) -> (Vec<u64>, u64) {
        catch_up_from(catch_up, 0, now)
    }

    fn catch_up_from(catch_up: CatchUp, timing_starts: u64, now: u64) -> (Vec<u64>, u64) {
        let definition = Definition {
            timing: Timing::Every(Millis(HOUR)),
            target: Target::Queue("q".into()),
            value: [].as_slice().into(),
            content_type: ContentType::Binary,
            overlap: Overlap::Skip,
            catch_up,
            grace: Millis(60_000),
            jitter: Millis(0),
            starting_deadline: None,
            max_attempts: None,
            priority: None,
        };
        let mut state = State::default();
        state.timing_starts = Timestamp(timing_starts);
        let schedule = Schedule { definition, defined: Revision(1), state };
        let mut due = Timestamp(HOUR);
        let mut fired = Vec::new();
        let mut missed = 0;
        while due.0 <= now {
            due = match next_action("s", &schedule, due, Timestamp(now)) {
                Action::Fire(_, following) => {
                    fired.push(due.0 / HOUR);
                    following[0]
                }
                Action::Miss { count, following, .. } => {
                    missed += count;
                    following[0]
                }
                Action::Postpone(reason) => panic!("{reason}"),
            };
        }
        (fired, missed)
    }

    #[test]
    fn a_time_within_its_grace_period_fires_under_every_policy() {
        for policy in [CatchUp::None, CatchUp::Last, CatchUp::All(3)] {
            assert_eq!(catch_up(policy, HOUR + 60_000), (vec![1], 0));
        }
        assert_eq!(catch_up(CatchUp::None, HOUR + 60_001), (vec![], 1));
    }

    #[test]
    fn after_downtime_each_policy_fires_its_last_times_and_counts_the_others() {
        for hours in [8, 12_345] {
            let now = hours * HOUR + HOUR / 2;
            assert_eq!(catch_up(CatchUp::None, now), (vec![], hours));
            assert_eq!(catch_up(CatchUp::Last, now), (vec![hours], hours - 1));
            assert_eq!(catch_up(CatchUp::All(3), now), (vec![hours - 2, hours - 1, hours], hours - 3));
        }
        assert_eq!(catch_up(CatchUp::All(3), 2 * HOUR + HOUR / 2), (vec![1, 2], 0));
    }

    #[test]
    fn a_new_timing_has_no_times_between_an_overdue_one_and_its_start() {
        assert_eq!(catch_up_from(CatchUp::All(10), 7 * HOUR - 1, 8 * HOUR), (vec![1, 7, 8], 0));
    }

    #[test]
    fn last_fires_no_missed_time_if_a_later_one_is_due() {
        assert_eq!(catch_up(CatchUp::Last, 8 * HOUR + 5), (vec![8], 7));
    }
}
