//! Tests the connection timeouts with a manually advanced clock.

use super::*;

fn sweep() -> Arc<Sweep> {
    Sweep::new(&Config::default())
}

fn later(sweep: &Sweep, by: Duration) {
    sweep.now.fetch_add(u64::try_from((by + sweep.period).as_millis()).unwrap() + 1, Ordering::Relaxed);
}

fn timeouts() -> (Duration, Duration) {
    (Config::default().header_timeout.as_duration(), Config::default().idle_timeout.as_duration())
}

#[test]
fn a_length_beside_a_coding_is_seen() {
    let activity = sweep().watch(Waker::noop().clone());
    let head = |text: &str| activity.came(text.as_bytes(), 1000);
    let put = "PUT / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n";
    head(&format!("{put}CONTENT-length: 3\r\n\r\n"));
    assert!(activity.take_head(true));
    head(&format!("{put}\r\n3\r\nContent-Length: 3\r\n"));
    assert!(!activity.take_head(true), "a header line in the body does not count");
    head("PUT / HTTP/1.1\r\nContent-Length: 3\r\n\r\n");
    assert!(!activity.take_head(false));
    assert!(activity.head.lock().unwrap().is_empty());
}

#[test]
fn a_silent_connection_is_closed_after_the_header_timeout() {
    let sweep = sweep();
    let activity = sweep.watch(Waker::noop().clone());
    sweep.look();
    assert_eq!(activity.ordered(), Order::GoOn);
    later(&sweep, timeouts().0);
    sweep.look();
    assert_eq!(activity.ordered(), Order::Close);
    sweep.stop();
    assert_eq!(activity.ordered(), Order::Close, "Drain does not override Close");
}

#[test]
fn an_idle_connection_lives_longer_than_a_slow_head_and_a_stream_for_ever() {
    let (header, idle) = timeouts();
    let aged = |prepare: &dyn Fn(&Arc<Activity>), by: Duration| {
        let sweep = sweep();
        let activity = sweep.watch(Waker::noop().clone());
        drop(Open::new(activity.clone(), Version::HTTP_11));
        prepare(&activity);
        later(&sweep, by);
        activity.due() == Order::Close
    };
    assert!(!aged(&|_| (), header * 2));
    assert!(aged(&|_| (), idle));
    assert!(aged(&|activity| activity.came(b"GET", 1000), header));
    let answering =
        |activity: &Arc<Activity>| std::mem::forget(Open::new(activity.clone(), Version::HTTP_11));
    assert!(!aged(&answering, idle * 2));
    let blocked = |activity: &Arc<Activity>| {
        answering(activity);
        activity.wrote(&Poll::Pending);
    };
    assert!(!aged(&blocked, header * 2));
    assert!(aged(&blocked, idle));
}

#[test]
fn idle_http2_connections_stay_open_while_there_is_room() {
    let mut config = Config::default();
    config.max_connections = 4;
    let sweep = Sweep::new(&config);
    let connect = || {
        let activity = sweep.watch(Waker::noop().clone());
        activity.multiplex();
        activity.head_received();
        activity
    };
    let first = [connect(), connect(), connect()];
    later(&sweep, timeouts().1 * 10);
    sweep.look();
    assert_eq!(first[0].ordered(), Order::GoOn);
    let _fourth = connect();
    later(&sweep, timeouts().1);
    sweep.look();
    assert_eq!(first[0].ordered(), Order::Finish);
}

#[test]
fn ended_connections_are_forgotten_and_new_ones_hear_of_the_end() {
    let sweep = sweep();
    let (first, second) = (sweep.watch(Waker::noop().clone()), sweep.watch(Waker::noop().clone()));
    drop(first);
    sweep.look();
    assert_eq!(sweep.lock().len(), 1);
    sweep.stop();
    assert_eq!(second.ordered(), Order::Finish);
    assert_eq!(sweep.watch(Waker::noop().clone()).ordered(), Order::Finish);
}
