//! Uses the superseded API as a released program does. `tests/api-compat` checks all of its signatures.

#![allow(clippy::wildcard_imports, clippy::enum_glob_use, reason = "released programs may use them")]

use coracle_client::api::*;
use coracle_client::*;

use crate::fake::{Fake, Reply};

fn empty<T: Default>() -> T {
    T::default()
}

#[tokio::test]
async fn superseded_methods_call_the_same_endpoints() {
    let server = Fake::start(|_| Reply::problem(ErrorCode::QueueNotFound)).await;
    let client = Coracle::builder().endpoints([server.url.as_str()]).build().unwrap();
    let auth = client.auth();
    let cluster = client.cluster();
    let keys = client.kv().list("k");
    let queue = client.queue("q");
    let service = client.service("s");
    let subscription = client.topic("t").subscription("s");
    macro_rules! same {
        ($($current:expr => $($superseded:expr),+;)*) => {$(
            assert_eq!($current.await.unwrap_err().error_code(), Some(ErrorCode::QueueNotFound));
            let request = server.lines().pop();
            $(
                assert_eq!($superseded.await.unwrap_err().code(), Some(Code::QueueNotFound));
                assert_eq!(server.lines().pop(), request);
            )+
        )*};
    }
    same! {
        auth.caller_info() => auth.me(), auth.me_v2();
        auth.list_roles() => auth.roles(), auth.roles_v2();
        auth.role_info("r") => auth.role("r"), auth.role_v2("r");
        auth.remove_role("r") => auth.delete_role("r"), auth.delete_role_v2("r");
        auth.list_tokens() => auth.tokens(), auth.tokens_v2();
        auth.token_info("t") => auth.token("t"), auth.token_v2("t");
        auth.set_role_config("r", &empty(), Expect::Absent) => auth.set_role("r", &empty(), Expect::Absent);
        auth.create_token("t", &empty()) => auth.new_token("t", &empty());
        auth.recreate_token("t", &empty()) => auth.replace_token("t", &empty());
        client.server_limits() => client.limits(), client.limits_v2();
        client.all_queues().list("") => client.queues().list(""), client.queues_v2().list("");
        client.services().search().all() => client.services().list(), client.services().query().all();
        cluster.info() => cluster.status(), cluster.status_v2();
        cluster.amend_config(&empty()) => cluster.configure(&empty()), cluster.configure_v2(&empty());
        keys.read_all() => keys.all(), keys.page(None), keys.page_v2(None);
        queue.info() => queue.show(), queue.show_v2();
        queue.set_config(&empty()) => queue.configure(&empty()), queue.configure_v2(&empty());
        queue.message_info("m") => queue.message("m"), queue.message_v2("m");
        queue.ack_all(empty()) => queue.ack(empty());
        queue.nack_all(empty(), &empty()) => queue.nack(empty(), &empty());
        queue.renew_all(empty(), None) => queue.renew(empty(), None), queue.renew_v2(empty(), None);
        queue.cancel_waiting("d") => queue.cancel("d");
        client.topic("t").list_subscriptions() => client.topic("t").subscriptions();
        subscription.info() => subscription.show();
        subscription.set_config(&empty()) => subscription.configure(&empty());
        subscription.declare(&empty()) => subscription.amend(&empty());
        subscription.seek_to("first") => subscription.seek("first");
        subscription.receive().batch() => subscription.receive();
        service.instances() => service.show(), service.show_v2();
        service.healthy_instances() => service.healthy(), service.healthy_v2();
        service.set_config(&empty()) => service.configure(&empty()), service.configure_v2(&empty());
        service.amend_config(&empty()) => service.amend(&empty()), service.amend_v2(&empty());
        service.pick().one() => service.pick();
        service.pick().up_to(2) => service.pick().several(2), service.pick().several_v2(2);
    }
}

#[test]
fn renamed_enums_support_glob_imports() {
    use CodeV2::*;

    let error = Error::from(Problem::new_v2(RateNotFound, ""));
    assert_eq!((error.code(), error.code_v2()), (Some(Code::Unrecognised), Some(RateNotFound)));
}

#[test]
fn instance_caches_accept_superseded_updates() {
    fn snapshot<I: serde::de::DeserializeOwned>() -> Update<I> {
        let items = serde_json::from_value(serde_json::json!([InstanceV2::default()])).unwrap();
        Update::Snapshot { revision: 1, items, first: true, more: false }
    }
    let mut seen = Seen::default();
    let mut seen_v2 = SeenV2::default();
    assert!(seen.update(&snapshot()).unwrap());
    assert!(seen_v2.update(&snapshot()).unwrap());
    assert_eq!((seen.instances().count(), seen_v2.instances().count()), (1, 1));
}
