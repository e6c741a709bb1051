use coracle_store::Millis;

use super::*;
use crate::availability::sample::fixture::{STEP, healthy};

/// Changes the sample before each step. Returns the first outage within a minute, and the second in which it began.
fn first_outage(mut sample: Sample, change: impl Fn(&mut Sample)) -> Option<(Outage, u64)> {
    let mut verdict = Verdict::default();
    (1..=600).find_map(|steps| {
        change(&mut sample);
        verdict.update(&sample);
        Some((verdict.outage?, (STEP * steps).as_secs()))
    })
}

fn miss_probe(sample: &mut Sample) {
    sample.own.unconfirmed += STEP;
    sample.own.is_answered = false;
}

#[test]
fn a_node_that_alone_cannot_get_a_read_index_has_an_outage_before_an_election_would() {
    assert_eq!(first_outage(healthy(2), miss_probe), Some((Outage::CannotCallLeader, 2)));
    assert_eq!(
        first_outage(Sample { leader: None, ..healthy(2) }, miss_probe),
        Some((Outage::LeaderUnheard, 2))
    );
    for id in [1, 2] {
        let isolated = Sample { peers: [].into(), ..healthy(id) };
        assert_eq!(first_outage(isolated, miss_probe), Some((Outage::NoMajority, 2)));
    }
}

#[test]
fn an_election_may_take_longer_on_slow_disks() {
    for (delay, expected) in [(0, 6), (1000, 14)] {
        let mut sample = Sample { leader: None, ..healthy(2) };
        sample.peers.remove(&1);
        sample.peer(3).unconfirmed = Millis(1000);
        sample.peer(3).delay = Millis(delay);
        sample.peer(3).applied = 1;
        assert_eq!(first_outage(sample, miss_probe), Some((Outage::NoLeader, expected)));
    }
}

#[test]
fn a_new_leader_ends_an_outage_until_it_fails_too() {
    let mut sample = Sample { peers: [].into(), ..healthy(2) };
    let mut verdict = Verdict::default();
    for _ in 0..2 {
        for expected in [None, Some(Outage::NoMajority)] {
            for _ in 0..15 {
                miss_probe(&mut sample);
                verdict.update(&sample);
            }
            assert_eq!(verdict.outage, expected);
        }
        verdict.on_new_leader();
    }
}

#[test]
fn an_overloaded_leader_and_its_followers_keep_serving() {
    let is_slow = |sample: &mut Sample| sample.own.unconfirmed += STEP;
    let mut leader = healthy(1);
    leader.own.cpu_delay = BUSY_DELAY;
    assert_eq!(first_outage(leader, is_slow), None);
    let mut all_wait = healthy(2);
    all_wait.peer(3).unconfirmed = Millis(1000);
    assert_eq!(first_outage(all_wait, is_slow), None);
    let mut busy = healthy(2);
    busy.peer(1).intake = BUSY_BYTES_PER_SECOND;
    assert_eq!(first_outage(busy, is_slow), None);
    assert_eq!(
        first_outage(healthy(2), is_slow),
        Some((Outage::CannotCallLeader, 2)),
        "only its link is slow"
    );
}

#[test]
fn a_node_is_behind_only_if_others_apply_more() {
    let all_lag = |sample: &mut Sample| sample.read_index += 10;
    assert_eq!(first_outage(healthy(2), all_lag), None);
    assert_eq!(first_outage(healthy(2), |sample| sample.peer(1).applied = 1), Some((Outage::Behind, 2)));
    let trickle = |sample: &mut Sample| {
        sample.peer(1).applied += 10;
        sample.applied += 1;
    };
    assert!(matches!(first_outage(healthy(2), trickle), Some((Outage::Behind, ..=4))));
}

#[test]
fn a_node_that_was_behind_serves_once_it_has_caught_up_or_keeps_up() {
    for (steps_behind, expected) in [(0, Some(0)), (10, Some(49)), (25, None)] {
        let mut sample = healthy(2);
        let mut verdict = Verdict::default();
        for _ in 0..30 {
            sample.peer(1).applied += 1;
            verdict.update(&sample);
        }
        assert_eq!((verdict.outage, verdict.is_lagging), (Some(Outage::Behind), true));
        let serves_at = (0..600).find(|_| {
            sample.peer(1).applied += 1;
            sample.applied = sample.peer(1).applied - steps_behind;
            verdict.update(&sample);
            verdict.outage.is_none()
        });
        assert_eq!((serves_at, verdict.is_lagging), (expected, steps_behind > 0));
    }
}

#[test]
fn a_new_leader_cannot_serve_without_a_commit_unless_disks_or_large_entries_explain_the_wait() {
    let waiting = || Sample { last_log: 1, read_index: 1, ..healthy(1) };
    assert_eq!(first_outage(waiting(), |_| {}), Some((Outage::CannotCommit, 2)));
    assert_eq!(
        first_outage(waiting(), |it| it.peer(2).delay = Millis(2000)),
        Some((Outage::CannotCommit, 10))
    );
    assert_eq!(first_outage(waiting(), |it| it.peer(2).delay.0 += 100), Some((Outage::CannotCommit, 32)));
    assert_eq!(first_outage(waiting(), |it| it.peer(2).intake = IDLE_BYTES_PER_SECOND), None);
    let overloaded = |sample: &mut Sample| {
        sample.last_log += 10;
        sample.applied += 1;
    };
    assert_eq!(first_outage(waiting(), overloaded), None);
}

#[test]
fn a_leader_that_cannot_commit_keeps_serving() {
    let mut sample = Sample { last_log: 1, ..healthy(1) };
    let mut verdict = Verdict::default();
    for _ in 0..6000 {
        verdict.update(&sample);
        assert_eq!(verdict.outage, None);
    }
    assert!(verdict.cannot_commit);

    sample.applied = 1;
    verdict.update(&sample);
    assert!(!verdict.cannot_commit);
}

/// Requires that a condition which begins again and again, and lasts this long each time, changes no verdict.
fn assert_tolerated(start: &Sample, millis: u64, change: impl Fn(&mut Sample)) {
    let mut verdict = Verdict::default();
    for round in 0..10 {
        let mut sample = Sample { applied: round, last_log: round, ..start.clone() };
        verdict.update(&sample);
        for _ in 0..Duration::from_millis(millis).as_millis() / STEP.as_millis() {
            change(&mut sample);
            verdict.update(&sample);
            assert_eq!(verdict.outage, None);
            assert!(!verdict.cannot_commit);
        }
    }
}

#[test]
fn a_brief_interruption_or_an_election_with_a_split_vote_is_no_outage() {
    assert_tolerated(&Sample { peers: [].into(), ..healthy(2) }, 2000, miss_probe);

    let mut election = Sample { leader: None, ..healthy(2) };
    election.peers.remove(&1);
    election.peer(3).unconfirmed = Millis(1000);
    assert_tolerated(&election, 4000, miss_probe);
}

#[test]
fn a_follower_that_catches_up_with_a_burst_is_not_behind() {
    let trails = |sample: &mut Sample| sample.peer(1).applied = sample.applied + 1;
    assert_tolerated(&healthy(2), 1500, trails);

    let mut receiving = healthy(2);
    receiving.own.intake = 1 << 20;
    assert_tolerated(&receiving, 4000, trails);
}

#[test]
fn a_follower_that_is_one_heartbeat_behind_is_not_lagging() {
    let mut sample = healthy(2);
    let mut verdict = Verdict::default();
    for applied in 0..100 {
        sample.applied = applied;
        sample.peer(1).applied = applied + 2;
        verdict.update(&sample);
        assert!(!verdict.is_lagging);
    }
}

#[test]
fn a_resent_packet_or_a_long_fsync_rejects_no_write() {
    assert_tolerated(&healthy(1), 2000, |sample| sample.last_log += 1);
    assert_tolerated(&healthy(1), 20_000, |sample| {
        sample.last_log += 1;
        sample.own.delay += STEP;
    });
}

#[test]
fn a_leader_is_isolated_only_after_it_has_run_without_a_majority() {
    let mut sample = Sample { peers: [].into(), ..healthy(1) };
    sample.own.unconfirmed = Duration::from_millis(500);
    assert!(!sample.is_isolated(), "a pause has outdated the reports");

    sample.own.unconfirmed = Duration::from_secs(1);
    assert!(sample.is_isolated());

    sample.peers = healthy(1).peers;
    assert!(!sample.is_isolated(), "only its probes are late");
}
