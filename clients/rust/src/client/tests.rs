use super::*;

#[test]
fn endpoints_become_base_urls_and_one_is_required() {
    let client = Coracle::builder().endpoints(["a:1, b:2", "c:3"]).build().unwrap();
    assert_eq!(client.transport.routes.endpoints, ["http://a:1", "http://b:2", "http://c:3"]);
    assert!(Coracle::builder().build().is_err());
}
