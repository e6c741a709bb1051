//! Tests the connection timeouts with a manually advanced clock.

use http::Version;

use super::*;

fn sweep() -> Arc<ConnectionMonitor> {
    ConnectionMonitor::new(&Config::default())
}

fn advance(monitor: &ConnectionMonitor, by: Duration) {
    monitor.now.fetch_add(u64::try_from((by + monitor.period).as_millis()).unwrap() + 1, Ordering::Relaxed);
}

fn timeouts() -> (Duration, Duration) {
    (Config::default().header_timeout.as_duration(), Config::default().idle_timeout.as_duration())
}

#[test]
fn content_length_with_transfer_encoding_is_detected() {
    let activity = sweep().register(Waker::noop().clone());
    let head = |text: &str| activity.record_read(text.as_bytes(), 1000);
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
    let monitor = sweep();
    let activity = monitor.register(Waker::noop().clone());
    monitor.sweep();
    assert_eq!(activity.current_command(), ConnectionCommand::Continue);
    advance(&monitor, timeouts().0);
    monitor.sweep();
    assert_eq!(activity.current_command(), ConnectionCommand::Close);
    monitor.stop();
    assert_eq!(activity.current_command(), ConnectionCommand::Close, "Drain does not override Close");
}

#[test]
fn timeouts_depend_on_connection_activity() {
    let (header, idle) = timeouts();
    let aged = |prepare: &dyn Fn(&Arc<ConnectionActivity>), by: Duration| {
        let monitor = sweep();
        let activity = monitor.register(Waker::noop().clone());
        drop(InFlightRequest::new(activity.clone(), Version::HTTP_11));
        prepare(&activity);
        advance(&monitor, by);
        activity.due_command() == ConnectionCommand::Close
    };
    assert!(!aged(&|_| (), header * 2));
    assert!(aged(&|_| (), idle));
    assert!(aged(&|activity| activity.record_read(b"GET", 1000), header));
    let answering = |activity: &Arc<ConnectionActivity>| {
        std::mem::forget(InFlightRequest::new(activity.clone(), Version::HTTP_11));
    };
    assert!(!aged(&answering, idle * 2));
    let blocked = |activity: &Arc<ConnectionActivity>| {
        answering(activity);
        activity.record_write(&Poll::Pending);
    };
    assert!(!aged(&blocked, header * 2));
    assert!(aged(&blocked, idle));
}

#[test]
fn idle_http2_connections_stay_open_while_there_is_room() {
    let mut config = Config::default();
    config.max_connections = 4;
    let monitor = ConnectionMonitor::new(&config);
    let connect = || {
        let activity = monitor.register(Waker::noop().clone());
        activity.mark_http2();
        activity.head_received();
        activity
    };
    let first = [connect(), connect(), connect()];
    advance(&monitor, timeouts().1 * 10);
    monitor.sweep();
    assert_eq!(first[0].current_command(), ConnectionCommand::Continue);
    let _fourth = connect();
    advance(&monitor, timeouts().1);
    monitor.sweep();
    assert_eq!(first[0].current_command(), ConnectionCommand::Drain);
}

#[test]
fn ended_connections_are_removed_and_new_ones_drain_after_stop() {
    let monitor = sweep();
    let first = monitor.register(Waker::noop().clone());
    let second = monitor.register(Waker::noop().clone());
    drop(first);
    monitor.sweep();
    assert_eq!(monitor.lock().len(), 1);
    monitor.stop();
    assert_eq!(second.current_command(), ConnectionCommand::Drain);
    assert_eq!(monitor.register(Waker::noop().clone()).current_command(), ConnectionCommand::Drain);
}

#[test]
fn the_newest_connections_are_closed_first_unless_a_lock_may_depend_on_them() {
    let monitor = sweep();
    let connections = [(); 4].map(|()| monitor.register(Waker::noop().clone()));
    for connection in &connections[..3] {
        connection.head_received();
    }
    ActivityHandle::of(&connections[2]).spare();
    let closed = || connections.each_ref().map(|it| it.current_command() == ConnectionCommand::Close);

    assert_eq!(monitor.close_newest(1), 1);
    assert_eq!(closed(), [false, true, false, false]);

    assert_eq!(monitor.close_newest(4), 1);
    assert_eq!(closed(), [true, true, false, false]);
}
