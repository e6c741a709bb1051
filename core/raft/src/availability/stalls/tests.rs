use coracle_store::Millis;

use super::*;
use crate::availability::sample::fixture::healthy;

/// The followers reach each other and the leader.
fn rehearsals(sample: &Sample) -> BTreeMap<NodeId, Rehearsal> {
    let reached = sample.peers.iter().map(|(id, report)| (*id, *report)).collect();
    let rehearsal = Rehearsal { reached, reaches_leader: true, may_lead: true, has_backlog: Some(false) };
    sample.peers.keys().map(|id| (*id, rehearsal.clone())).collect()
}

/// Returns the decision after the sample has held for two seconds.
fn decide(sample: &Sample, rehearsals: &BTreeMap<NodeId, Rehearsal>) -> Option<(Stall, Vec<NodeId>)> {
    let mut tracker = StallTracker::default();
    let stalls = (0..20).map(|_| tracker.update(sample)).last()??;
    find_successors(sample, stalls, rehearsals)
}

fn cause(change: impl FnOnce(&mut Sample)) -> Option<Stall> {
    let mut sample = healthy(1);
    change(&mut sample);
    decide(&sample, &rehearsals(&sample)).map(|(cause, _)| cause)
}

#[test]
fn a_leader_that_cannot_commit_resigns_unless_a_successor_would_wait_too() {
    let waits = |change: fn(&mut Sample)| {
        cause(|sample| {
            sample.last_log = 1;
            change(sample);
        })
    };
    assert_eq!(cause(|_| {}), None);
    assert_eq!(waits(|_| {}), Some(Stall::Commits));
    assert_eq!(waits(|it| it.peer(2).delay = Millis(800)), None, "a slow disk");
    assert_eq!(waits(|it| it.own.cpu_delay = Duration::from_millis(300)), None, "overload");
    assert_eq!(waits(|it| it.peer(2).intake = BUSY_BYTES_PER_SECOND), None, "large writes");
    assert_eq!(waits(|it| it.peer(2).intake = MAX_RATE_TO_BEAT), None, "more large writes");
    assert_eq!(waits(|it| it.purged = 1), None, "the followers need a snapshot");
    assert_eq!(waits(|it| _ = it.peers.remove(&3)), None, "the others are no majority");
}

#[test]
fn a_leader_resigns_only_if_a_majority_cannot_call_it() {
    let mut sample = healthy(1);
    sample.peer(2).unconfirmed = Millis(2000);
    let mut results = rehearsals(&sample);
    assert_eq!(decide(&sample, &results), None);

    results.get_mut(&3).unwrap().reaches_leader = false;
    assert_eq!(decide(&sample, &results), Some((Stall::Calls, vec![2, 3])), "large packets are lost");
    results.get_mut(&3).unwrap().may_lead = false;
    assert_eq!(decide(&sample, &results), Some((Stall::Calls, vec![2])));

    sample.peer(3).unconfirmed = Millis(2000);
    assert_eq!(decide(&sample, &rehearsals(&sample)), Some((Stall::Calls, vec![2, 3])));
    sample.own.intake = BUSY_BYTES_PER_SECOND;
    assert_eq!(
        decide(&sample, &rehearsals(&sample)),
        Some((Stall::Calls, vec![2, 3])),
        "only others get through"
    );
    sample.peer(2).is_answered = true;
    sample.peer(3).is_answered = true;
    assert_eq!(decide(&sample, &rehearsals(&sample)), None, "the probes wait behind other requests");
}

#[test]
fn a_follower_with_a_lasting_fault_of_its_own_causes_no_rehearsals() {
    let mut sample = healthy(1);
    sample.peer(2).unconfirmed = Millis(60_000);
    let mut tracker = StallTracker::default();
    assert!((0..100).all(|_| tracker.update(&sample).is_none()));
}

#[test]
fn one_fast_follower_of_four_does_not_hide_that_the_others_receive_nothing() {
    let mut sample = Sample { last_log: 2, voters: vec![(1..=5).collect()], ..healthy(1) };
    sample.peers.extend([4, 5].map(|id| (id, ProgressReport::default())));
    sample.peer(2).intake = MAX_RATE_TO_BEAT;
    sample.peer(2).log_end = (1, 2);
    assert_eq!(decide(&sample, &rehearsals(&sample)).map(|(cause, _)| cause), Some(Stall::Commits));
    sample.peer(3).intake = MAX_RATE_TO_BEAT;
    assert_eq!(decide(&sample, &rehearsals(&sample)), None);
}

#[test]
fn a_leader_resigns_for_a_hung_disk_but_not_for_a_slow_one() {
    assert_eq!(cause(|it| it.disk_busy = Duration::from_secs(3)), None);
    assert_eq!(cause(|it| it.disk_busy = Duration::from_secs(5)), Some(Stall::Disk));
    assert_eq!(cause(|it| it.is_archive_stuck = true), Some(Stall::Disk));
}

#[test]
fn the_time_without_a_majority_is_no_stall() {
    let mut sample = Sample { last_log: 1, ..healthy(1) };
    sample.peer(2).unconfirmed = Millis(2000);
    let isolated = Sample { peers: [].into(), ..sample.clone() };
    let mut tracker = StallTracker::default();
    assert!((0..20).all(|_| tracker.update(&isolated).is_none()));
    assert!((0..5).all(|_| tracker.update(&sample).is_none()));
    assert!(tracker.update(&sample).is_some());
}

#[test]
fn a_stall_lasts_while_each_commit_is_late() {
    let mut sample = healthy(1);
    let mut tracker = StallTracker::default();
    for step in 0..100_u64 {
        sample.last_log = step;
        sample.committed = step.saturating_sub(12);
        let stalls = tracker.update(&sample).unwrap_or_default();
        assert_eq!(stalls.commits >= STALL_LIMIT, step > 10, "{step}: {stalls:?}");
    }
}

#[test]
fn one_rehearsal_is_enough_unless_a_disk_has_become_slow_since() {
    let mut sample = Sample { last_log: 1, ..healthy(1) };
    let mut results = rehearsals(&sample);
    results.remove(&3);
    assert_eq!(decide(&sample, &results), Some((Stall::Commits, vec![2, 3])));
    sample.peer(3).delay = Millis(800);
    assert_eq!(decide(&sample, &results), None);
}

#[test]
fn failed_probes_add_up_only_in_quick_succession() {
    for (good_steps, expected) in [(3, 1400), (30, 700)] {
        let mut sample = healthy(1);
        let mut tracker = StallTracker::default();
        let mut longest = Duration::ZERO;
        for steps in std::iter::repeat_n(0, good_steps).chain(1..=7).cycle().take(200) {
            sample.own.unconfirmed = steps * sample.step;
            let probes = tracker.update(&sample).unwrap_or_default().probes;
            assert!(steps > 5 || probes.is_zero(), "a stall ends with the next successful probe");
            longest = longest.max(probes);
        }
        assert_eq!(longest.as_millis(), expected);
    }
}

#[test]
fn sessions_keep_expiring_while_probes_only_wait_behind_other_requests() {
    let mut sample = healthy(1);
    for (id, is_called) in [(2, true), (3, false)] {
        sample.peer(id).unconfirmed = Millis(2000);
        sample.peer(id).is_answered = true;
        assert_eq!(is_called_by_majority(&sample), is_called);
    }
    sample.own.intake = BUSY_BYTES_PER_SECOND;
    assert!(is_called_by_majority(&sample));
}

#[test]
fn a_leader_whose_archive_is_stuck_stays_if_the_others_have_a_backlog_too() {
    let sample = Sample { is_archive_stuck: true, ..healthy(1) };
    let mut results = rehearsals(&sample);
    for rehearsal in results.values_mut() {
        rehearsal.has_backlog = Some(true);
    }
    assert_eq!(decide(&sample, &results), None);
}

#[test]
fn a_resent_packet_causes_no_rehearsal_and_two_cause_no_resignation() {
    let sample = Sample { last_log: 1, ..healthy(1) };
    let mut tracker = StallTracker::default();
    assert!((0..5).all(|_| tracker.update(&sample).is_none()));

    let stalls = (0..4).map(|_| tracker.update(&sample)).last().flatten().unwrap();
    assert_eq!(find_successors(&sample, stalls, &rehearsals(&sample)), None);
}
