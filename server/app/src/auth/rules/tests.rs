use super::*;

#[test]
fn rules_are_parsed_and_normalized() {
    for (typed, canonical) in [
        ("write locks/team-a.*", "read,write locks/team-a.*"),
        (" write,  read\tkv/app/* ", "read,write kv/app/*"),
        ("write kv//app/", "write kv//app/"),
        ("write queues/jobs", "write queues/jobs"),
        ("purge queues/jobs", "read,purge queues/jobs"),
        ("watch topics/orders.*", "read topics/orders.*"),
        ("admin */team-a.*", "admin */team-a.*"),
        ("read  backup", "read backup"),
        ("write join", "write join"),
        ("admin */*", "admin *"),
        ("read cluster/*", "read cluster"),
        ("read kv/a%20b%2a%ff*", "read kv/a%20b%2A%FF*"),
        ("read kv/a to m", "read kv/a to m"),
        ("read kv/a/ to a0", "read kv/a/*"),
        ("read kv/a to kv%2Fm", "read kv/a to kv%2Fm"),
        ("read kv/a to *", "read kv/a to *"),
        ("read locks/e\u{301}*", "read locks/é*"),
        ("write v2//service/*", "read,write v2/service/*"),
        ("break sessions/token:ci*", "read,break sessions/token:ci*"),
    ] {
        assert_eq!(parse(typed).map(|rule| text(&rule)).as_deref(), Ok(canonical), "{typed}");
    }
}

#[test]
fn invalid_rules_get_specific_errors() {
    for (typed, expected_text) in [
        ("", "verbs and names"),
        ("kv/*", "verbs and names"),
        ("read", "verbs and names"),
        ("reed kv/*", "unknown verb"),
        ("read kv", "kv/*"),
        ("read kv/", "kv/*"),
        ("read lock/a", "unknown resource type"),
        ("read kv/*/a", "only at the end"),
        ("read kv/a**", "only at the end"),
        ("read kv/a b", "%20"),
        ("read kv/a* locks/a*", "one pattern"),
        ("read kv/100%", "%25"),
        ("read kv/m to a", "must sort after"),
        ("read kv/app/1 to kv/app/5", "without kv/"),
        ("write subscriptions/orders", "subscriptions/orders/*"),
        ("read locks/a to b", "only keys"),
        ("read locks/%ff", "UTF-8"),
        ("read locks/%20*", "invisible"),
        ("read topics/orders.>", "write * instead of >"),
        ("read cluster/a", "no names"),
        ("read v2/a", "v2/a/*"),
        ("read auth/*", "unknown resource type"),
        ("admin backup", "`read backup`"),
        ("read,write access", "`read access`"),
        ("join", "`write join`"),
    ] {
        assert!(parse(typed).is_err_and(|why| why.contains(expected_text)), "{typed}: {:?}", parse(typed));
    }
}

#[test]
fn formatted_rules_parse_to_the_same_rule() {
    let pieces = [
        "read ", "write,", "admin ", " ", "kv/", "locks/", "*/", "v2/", "topics/", "*", " to ", "/", "a",
        "%", "%2A", "%20", "%ff", "%00", "é", "\u{a0}", "\u{200b}", "\"", "cluster",
    ];
    let mut read = 0;
    for seed in 0..200_000_u64 {
        let draws = xxhash_rust::xxh3::xxh3_128(&seed.to_le_bytes()).to_le_bytes().map(usize::from);
        let rest: String =
            draws[3..][..draws[2] % 6].iter().map(|draw| pieces[draw % pieces.len()]).collect();
        let typed = [pieces[draws[0] % 3], " ", pieces[4 + draws[1] % 6], &rest].concat();
        let Ok(rule) = parse(&typed) else { continue };
        let again = parse(&text(&rule)).unwrap_or_else(|why| panic!("{typed:?}: {why}"));
        let meant = |rule: &Rule| (rule.verbs, rule.names.first().clone(), rule.names.end());
        assert_eq!(meant(&again), meant(&rule), "{typed:?}");
        read += 1;
    }
    assert!(read > 20_000, "{read}");
}
