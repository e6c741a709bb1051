//! Tests that the fault tolerance counts only voters that are known to be healthy.

use coracle_api::Severity::{self, Critical, Warning};
use coracle_raft::types::Member;

use super::*;

const GIB: u64 = 1 << 30;
const NOW: Timestamp = Timestamp(1_000_000);

/// Voters `n1`, `n2` and so on, which are healthy until a test changes that. `n1` leads.
struct Cluster {
    members: Vec<MemberStatus>,
    health: BTreeMap<u64, MemberHealth>,
}

impl Cluster {
    fn of(voters: u64) -> Self {
        let mut cluster = Self { members: Vec::new(), health: BTreeMap::new() };
        for id in 1..=voters {
            cluster.add(id, true, voters);
        }
        cluster
    }

    fn add(&mut self, id: u64, voter: bool, voters: u64) {
        let member = Member::new(format!("n{id}"), "peer:1", "http://client");
        let leader = id == 1;
        self.members.push(MemberStatus {
            id,
            member,
            voter,
            leader,
            matched: None,
            reachable: None,
            change: None,
        });
        let report = HealthReport { voter_sets: vec![(1..=voters).collect()], ..HealthReport::default() };
        self.health.insert(id, MemberHealth::Reported(report.into()));
    }

    fn with_report(mut self, id: u64, change: impl FnOnce(&mut HealthReport)) -> Self {
        let Some(MemberHealth::Reported(report)) = self.health.get_mut(&id) else { panic!("no report") };
        change(report);
        self
    }

    fn with_health(mut self, id: u64, health: MemberHealth) -> Self {
        self.health.insert(id, health);
        self
    }

    fn with_down(self, id: u64) -> Self {
        self.with_health(id, MemberHealth::Unreachable("connection refused".to_owned()))
    }

    #[track_caller]
    fn assert(&self, fault_tolerance: u64, attention: &[(&str, Severity, &str)]) {
        let survey = Survey::new(NOW, &self.members, &self.health, None, 2 * GIB);
        let items = survey.attention.iter();
        let items: Vec<_> =
            items.map(|it| (&*it.kind, it.severity, it.name.as_deref().unwrap_or(""))).collect();
        assert_eq!((survey.fault_tolerance, &items[..]), (fault_tolerance, attention));
    }
}

#[test]
fn a_healthy_cluster_can_lose_a_minority() {
    for (voters, tolerance) in [(1, 0), (2, 0), (3, 1), (4, 1), (5, 2)] {
        Cluster::of(voters).assert(tolerance, &[]);
    }
}

#[test]
fn a_voter_that_is_down_is_critical_once_no_other_may_fail() {
    Cluster::of(5).with_down(2).assert(1, &[("member_down", Warning, "n2")]);
    Cluster::of(3).with_down(2).assert(0, &[("member_down", Critical, "n2")]);
}

#[test]
fn a_learner_does_not_replace_a_voter() {
    let mut cluster = Cluster::of(3).with_down(2);
    cluster.add(4, false, 3);
    cluster.assert(0, &[("member_down", Critical, "n2")]);
}

#[test]
fn a_voter_that_responds_is_not_necessarily_healthy() {
    let stopping = |report: &mut HealthReport| report.problem = Some("is shutting down".to_owned());
    Cluster::of(3).with_report(3, stopping).assert(0, &[("member_unhealthy", Critical, "n3")]);
    let lagging = |lag| Cluster::of(3).with_report(1, |report| report.lags = vec![(3, lag)]);
    lagging(MAX_LAG_ENTRIES).assert(1, &[]);
    lagging(MAX_LAG_ENTRIES + 1).assert(0, &[("member_lagging", Critical, "n3")]);
}

#[test]
fn voters_must_reach_each_other_in_both_directions() {
    let cut =
        |voters, from, to: &[u64]| Cluster::of(voters).with_report(from, |it| it.unreachable = to.to_vec());
    cut(3, 2, &[3]).assert(0, &[("member_unhealthy", Critical, "n3")]);
    cut(3, 1, &[2]).assert(0, &[("member_unhealthy", Critical, "n2")]);
    cut(5, 2, &[3, 4, 5]).assert(1, &[("member_unhealthy", Warning, "n2")]);
    cut(5, 2, &[3]).with_down(3).assert(1, &[("member_down", Warning, "n3")]);
}

#[test]
fn the_smallest_margin_of_any_known_set_of_voters_applies() {
    // A removal is in progress.
    Cluster::of(3).with_report(1, |report| report.voter_sets.push(vec![1, 2])).assert(0, &[]);
    // The responding node has not learned of the fourth voter yet.
    Cluster::of(3).with_report(2, |report| report.voter_sets = vec![vec![1, 2, 3, 4]]).assert(0, &[]);
    // Only the leader knows of the removal of n5 so far, and it is not healthy itself.
    let removing = |report: &mut HealthReport| {
        report.problem = Some("is shutting down".to_owned());
        report.voter_sets.push(vec![1, 2, 3, 4]);
    };
    Cluster::of(5).with_report(1, removing).assert(0, &[("member_unhealthy", Critical, "n1")]);
}

#[test]
fn nothing_may_fail_without_a_leader() {
    let mut cluster = Cluster::of(3);
    cluster.members[0].leader = false;
    cluster.assert(0, &[("no_leader", Critical, "")]);
}

#[test]
fn disks_and_certificates_are_reported_before_they_fail() {
    let disk = |free, total, is_full| {
        Cluster::of(1).with_report(1, |report| {
            report.disk_free_bytes = Some(free);
            report.disk_total_bytes = Some(total);
            report.is_disk_full = is_full;
        })
    };
    disk(150, 1000, false).assert(0, &[]);
    disk(10 * GIB, 1000 * GIB, false).assert(0, &[]);
    disk(9 * GIB, 1000 * GIB, false).assert(0, &[("disk", Warning, "n1")]);
    disk(149, 1000, false).assert(0, &[("disk", Warning, "n1")]);
    disk(500, 1000, true).assert(0, &[("disk", Critical, "n1")]);
    let certificate = |days: u64| {
        Cluster::of(1)
            .with_report(1, |it| it.certificate_expires = Some(Timestamp(NOW.0 + days * 86_400_000)))
    };
    certificate(14).assert(0, &[]);
    certificate(13).assert(0, &[("certificate", Warning, "n1")]);
    certificate(0).assert(0, &[("certificate", Critical, "n1")]);
}

#[test]
fn a_member_with_too_little_memory_is_named_and_still_counts() {
    let memory = |bytes| Cluster::of(3).with_report(2, |report| report.memory_bytes = Some(bytes));
    memory(8 * GIB).assert(1, &[]);
    memory(4 * GIB).assert(1, &[("memory", Warning, "n2")]);
}
