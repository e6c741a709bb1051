use super::*;

fn config(settings: &[(&str, &str)]) -> Config {
    let settings = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Config::load(settings, [], None).unwrap()
}

fn advertised(settings: &[(&str, &str)], own: Option<&str>) -> (Option<String>, Option<String>) {
    let config = config(settings);
    let advertised = AdvertisedAddresses::new(&config, own.map(|ip| ip.parse().unwrap()));
    (advertised.peer, advertised.client)
}

#[test]
fn a_wildcard_listener_advertises_a_reachable_address() {
    let some = |peer: &str, client: &str| (Some(peer.to_owned()), Some(client.to_owned()));
    let all = [("listen", "0.0.0.0:7070"), ("peer_listen", "[::]:7071")];
    assert_eq!(advertised(&[], Some("10.0.0.2")), some("127.0.0.1:7071", "http://127.0.0.1:7070"));
    assert_eq!(advertised(&all, Some("10.0.0.2")), some("10.0.0.2:7071", "http://10.0.0.2:7070"));
    assert_eq!(advertised(&all, Some("fd00::2")), some("[fd00::2]:7071", "http://[fd00::2]:7070"));
    assert_eq!(advertised(&all, None), (None, None));
    let named = [all[0], all[1], ("advertise_peer", "db1:9")];
    assert_eq!(advertised(&named, None), some("db1:9", "http://db1:7070"));
    let listed = [all[0], all[1], ("initial_cluster", "n1=db1:9,n2=db2:9")];
    assert_eq!(advertised(&listed, Some("10.0.0.2")), some("db1:9", "http://db1:7070"));
    let url = [all[0], all[1], ("advertise_url", "https://c.example")];
    assert_eq!(advertised(&url, None), (None, Some("https://c.example".to_owned())));
}

#[test]
fn a_joining_node_listens_on_its_routed_address() {
    let mut config = config(&[("listen", "127.0.0.1:9")]);
    default_listen_addresses(&mut config, "127.0.0.1".parse().unwrap());
    assert_eq!(config.peer_listen.to_string(), "127.0.0.1:7071");
    default_listen_addresses(&mut config, "10.0.0.2".parse().unwrap());
    assert_eq!(
        (config.listen.to_string(), config.peer_listen.to_string()),
        ("127.0.0.1:9".into(), "10.0.0.2:7071".into())
    );
}

#[tokio::test]
async fn a_node_knows_its_own_address() {
    let is_own = async |address: &str, listening: &str| {
        super::is_own(address.parse().unwrap(), listening.parse().unwrap()).await
    };
    assert!(is_own("127.0.0.1:7", "127.0.0.1:7").await);
    assert!(is_own("[::1]:7", "127.0.0.1:7").await);
    assert!(is_own("127.0.0.1:7", "0.0.0.0:7").await);
    assert!(!is_own("127.0.0.1:8", "127.0.0.1:7").await);
    assert!(!is_own("127.0.0.2:7", "127.0.0.1:7").await);
    assert_eq!(local_address_towards(&["127.0.0.2:7".to_owned()]).await.unwrap().to_string(), "127.0.0.1");
}
