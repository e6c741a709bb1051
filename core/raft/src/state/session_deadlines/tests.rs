use coracle_store::command::OnExpire;
use coracle_store::{Principal, Timestamp};

use super::*;

fn session(id: u64, generation: u64) -> Session {
    // A private session never becomes suspect, which keeps the expiry tests simple.
    Session {
        id: SessionId(id),
        ttl: Millis(9_000),
        name: "".into(),
        meta: "".into(),
        on_expire: OnExpire::Delete,
        owner: Principal("anonymous".into()),
        opened: Timestamp(0),
        generation,
        progress: None,
        note: None,
        private: true,
        lock_delay: None,
        stall_after: None,
        progressed_at: None,
        stalled: None,
        suspect: None,
    }
}

fn expired(table: &mut SessionDeadlines, now: Instant) -> Vec<Expiry> {
    table.due(now, 10).expired
}

fn open(id: u64, suspect: bool) -> Session {
    let suspect = suspect.then_some(Timestamp(1));
    Session { private: false, suspect, ..session(id, 1) }
}

const TTL: Duration = Duration::from_secs(9);

fn new_table() -> (SessionDeadlines, Instant) {
    let now = Instant::now();
    (SessionDeadlines::new(1, Timing::DEFAULT, now), now)
}

/// Confirms the table regularly for this long. Returns what has become due.
fn serve(table: &mut SessionDeadlines, time: Duration) -> DueSessions {
    let end = table.confirmed() + time;
    while table.confirmed() < end {
        table.confirm(table.confirmed() + CONFIRMATION_INTERVAL);
    }
    table.due(end, 10)
}

fn outage(table: &mut SessionDeadlines, time: Duration) {
    table.confirm(table.confirmed() + time);
}

#[test]
fn an_outage_restarts_the_ttl_once_between_renewals_and_then_pauses_it() {
    let (mut table, t0) = new_table();
    let remaining = |table: &SessionDeadlines| table.remaining(&open(1, false), table.confirmed());
    table.arm(&open(1, false), t0);
    serve(&mut table, TTL / 3);
    outage(&mut table, Duration::from_secs(1));
    assert_eq!(remaining(&table) + CONFIRMATION_INTERVAL, TTL * 2 / 3, "a short outage only pauses it");
    outage(&mut table, 2 * TTL);
    assert_eq!(remaining(&table), TTL);
    table.renew(SessionId(1), table.confirmed());
    serve(&mut table, TTL / 3);
    outage(&mut table, 2 * TTL);
    assert_eq!(remaining(&table), TTL, "it was renewed in between");

    for _ in 0..2 {
        assert_eq!(
            serve(&mut table, TTL / 3),
            DueSessions::default(),
            "not even suspect so soon after an outage"
        );
        outage(&mut table, 2 * TTL);
    }
    assert_eq!(serve(&mut table, TTL / 3).expired.len(), 1);
}

#[test]
fn the_renewal_of_a_listed_session_waits_for_the_log() {
    let (mut table, t0) = new_table();
    for id in [1, 2] {
        table.inherit(&session(id, 1), TTL / 3);
    }
    assert_eq!(table.renew(SessionId(2), t0), RenewalOutcome::Renewed(TTL));
    serve(&mut table, Duration::from_secs(1));
    assert_eq!([1, 2].map(|id| table.list(SessionId(id))), [Some(Millis(3001)), None]);
    assert_eq!(table.renew(SessionId(1), t0), RenewalOutcome::Pending);
    let renewed = table.renewals_to_log(10);
    assert_eq!(renewed, [SessionId(1)]);
    table.unlist(&renewed);
    assert_eq!(table.renew(SessionId(1), t0), RenewalOutcome::Renewed(TTL));
    assert!(!table.has_listed());
}

#[test]
fn the_remaining_ttl_omits_a_renewal_until_it_is_logged() {
    let (mut table, _) = new_table();
    let id = SessionId(1);
    let remaining = |table: &SessionDeadlines| table.remaining(&session(1, 1), table.confirmed());
    table.inherit(&session(1, 1), TTL);
    table.list(id);
    serve(&mut table, TTL / 3);

    assert_eq!(table.renew(id, table.confirmed()), RenewalOutcome::Pending);
    assert_eq!(remaining(&table), TTL * 2 / 3);
    table.unlist(&[id]);
    assert_eq!(remaining(&table), TTL);
}

#[test]
fn an_outage_gives_an_expiring_session_no_remaining_ttl() {
    let (mut table, t0) = new_table();
    table.arm(&session(1, 1), t0);
    assert_eq!(serve(&mut table, TTL).expired.len(), 1);

    outage(&mut table, 2 * TTL);
    assert_eq!(table.remaining(&session(1, 1), table.confirmed()), Duration::ZERO);
}

#[test]
fn the_expiry_of_an_earlier_lease_with_the_same_id_does_not_allow_a_renewal() {
    let (mut table, t0) = new_table();
    table.arm(&session(1, 1), t0);
    let void = expired(&mut table, t0 + TTL);
    table.remove(SessionId(1));
    table.arm(&session(1, 2), t0 + TTL);
    assert_eq!(expired(&mut table, t0 + 2 * TTL), [Expiry { session: SessionId(1), generation: 2 }]);

    table.finish_expiry(&void, t0 + 2 * TTL);
    assert_eq!(table.renew(SessionId(1), t0 + 2 * TTL), RenewalOutcome::Pending);
}

#[test]
fn a_pause_counts_unless_a_live_holder_could_not_outlast_it() {
    let (mut table, t0) = new_table();
    table.arm(&session(1, 1), t0);
    for (pause, expected) in
        [(TTL / 2, TTL / 2), (TTL / 2, TIME_AFTER_PAUSE), (TTL / 2, TIME_AFTER_PAUSE), (TTL, TTL)]
    {
        table.record_pause(pause, table.confirmed() + pause);
        outage(&mut table, pause);
        assert_eq!(table.remaining(&session(1, 1), table.confirmed()), expected);
    }
}

#[test]
fn renewal_moves_deadline_and_stale_queue_entry_is_skipped() {
    let (mut table, t0) = new_table();
    table.arm(&session(1, 1), t0);
    assert_eq!(table.renew(SessionId(1), t0 + TTL / 2), RenewalOutcome::Renewed(TTL));
    assert_eq!(expired(&mut table, t0 + TTL), []);
    assert_eq!(expired(&mut table, t0 + TTL * 3 / 2), [Expiry { session: SessionId(1), generation: 1 }]);
    assert_eq!(expired(&mut table, t0 + TTL * 2), [], "proposed once");
}

#[test]
fn reused_lease_id_gets_its_full_ttl() {
    let (mut table, t0) = new_table();
    table.arm(&session(1, 1), t0);
    let now = t0 + TTL / 3;
    let longer = Session { ttl: Millis(18_000), ..session(1, 1) };
    assert_eq!(table.remaining(&session(1, 1), now), TTL * 2 / 3);
    assert_eq!(table.remaining(&session(1, 2), now), TTL);
    assert_eq!(table.remaining(&longer, now), TTL * 2);
}

#[test]
fn a_renewal_waits_while_an_expiry_is_in_the_log() {
    let (mut table, t0) = new_table();
    table.arm(&session(1, 1), t0);
    let due = expired(&mut table, t0 + TTL);
    assert_eq!(table.renew(SessionId(1), t0 + TTL), RenewalOutcome::Pending);
    table.finish_expiry(&due, t0 + TTL);
    assert_eq!(table.renew(SessionId(1), t0 + TTL), RenewalOutcome::Renewed(TTL), "the proposal was lost");
    assert_eq!(expired(&mut table, t0 + TTL), []);
    table.remove(SessionId(1));
    assert_eq!(table.renew(SessionId(1), t0 + TTL), RenewalOutcome::Unknown);
    assert!(table.queue.is_empty());
}

#[test]
fn a_logged_renewal_rearms_and_ends_the_expiring_state() {
    let (mut table, t0) = new_table();
    table.arm(&session(1, 1), t0);
    let due = expired(&mut table, t0 + TTL);
    table.arm(&session(1, 2), t0 + TTL);
    table.finish_expiry(&due, t0 + TTL);
    assert_eq!(expired(&mut table, t0 + TTL), []);
    assert_eq!(expired(&mut table, t0 + TTL * 2), [Expiry { session: SessionId(1), generation: 2 }]);
}

#[test]
fn session_is_suspect_after_two_thirds_of_ttl_until_renewed() {
    let (mut table, t0) = new_table();
    let expiry = Expiry { session: SessionId(1), generation: 1 };
    table.arm(&open(1, false), t0);
    table.arm(&session(2, 1), t0);
    table.renew(SessionId(1), t0 + TTL / 3);
    assert_eq!(table.due(t0 + TTL * 2 / 3, 10), DueSessions::default(), "renewed in time");
    let suspect = DueSessions { suspect: vec![expiry], ..DueSessions::default() };
    assert_eq!(table.due(t0 + TTL * 99 / 100, 10), DueSessions::default());
    // The private one has run out.
    let due = table.due(t0 + TTL, 10);
    assert_eq!((due.suspect, due.expired.len()), (vec![expiry], 1));
    assert_eq!(table.due(t0 + TTL, 10), DueSessions::default(), "proposed once");
    assert_eq!(table.due(t0 + TTL + SUSPECT_RETRY, 10), suspect, "and again if that entry was lost");
    table.arm(&open(1, true), t0 + TTL + SUSPECT_RETRY);
    assert_eq!(table.due(t0 + TTL + SUSPECT_RETRY * 2, 10), DueSessions::default());
    let now = t0 + TTL + SUSPECT_RETRY * 2;
    assert_eq!(table.renew(SessionId(1), now), RenewalOutcome::Renewed(TTL));
    let renewed = DueSessions { renewed: vec![SessionId(1)], ..DueSessions::default() };
    assert_eq!(table.due(now, 10), renewed);
    assert_eq!(table.due(now, 10), DueSessions::default());
    // Each renewal proposes it again, until the log has cleared the suspicion.
    table.renew(SessionId(1), now);
    assert_eq!(table.due(now, 10), renewed);
    table.arm(&open(1, false), now);
    table.renew(SessionId(1), now);
    assert_eq!(table.due(now, 10), DueSessions::default());
    assert_eq!(table.due(now + TTL * 2 / 3, 10).suspect, [expiry]);
    assert_eq!(table.due(now + TTL, 10).expired, [expiry]);
}

#[test]
fn concurrent_renewal_clears_suspicion() {
    let (mut table, t0) = new_table();
    table.arm(&open(1, false), t0);
    assert_eq!(table.due(t0 + TTL * 2 / 3, 10).suspect.len(), 1);
    table.renew(SessionId(1), t0 + TTL * 3 / 4);
    table.arm(&open(1, true), t0 + TTL * 4 / 5);
    assert_eq!(table.due(t0 + TTL * 4 / 5, 10).renewed, [SessionId(1)]);
    table.remove(SessionId(1));
    assert!(table.queue.is_empty());
    assert!(table.renewed.is_empty());
}
