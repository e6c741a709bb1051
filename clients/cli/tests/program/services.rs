//! Tests the filters of `service show`, `pick` and `watch`, and the hints for those that match nothing.

use crate::shell::Shell;

fn with_instances() -> Shell {
    let shell = Shell::start();
    shell.run("c service register web --permanent --address one --tag a --tag x,y --zone west");
    shell.run("c service register web --permanent --address two --tag a --tag b --zone east --release 2 --meta 'r&d=ann'");
    shell
}

/// Returns a script that prints the first state of a watch.
fn watch(filter: &str) -> String {
    format!("c service watch web {filter} -- sh -c 'echo \"[$CORACLE_SERVICE_ADDRESSES]\"; kill $PPID'")
}

#[test]
fn each_filter_works_in_show_pick_and_watch() {
    let shell = with_instances();
    for filter in ["--tag a --tag b", "--zone east", "--version 2", "--meta 'r&d=ann'"] {
        assert_eq!(
            shell.run(&format!("c service show web {filter} -o raw 2>/dev/null")),
            "two\n",
            "{filter}"
        );
        let picked = shell.run(&format!("for turn in 1 2; do c service pick web {filter}; done"));
        assert_eq!(picked, "two\ntwo\n", "{filter}");
        shell.assert_prints(&watch(filter), &["[two]"]);
    }

    shell.run("c service drain web one --deadline 1h");
    assert_eq!(shell.run("c service show web --healthy -o raw 2>/dev/null"), "two\n");
    shell.assert_prints(&watch("--status draining"), &["[one]"]);
    shell.assert_prints("c service pick web --status draining", &["never picked"]);
}

#[test]
fn a_filter_that_matches_nothing_gets_a_hint() {
    let shell = with_instances();
    for (filter, hint) in [
        ("--tag a,b", "repeat it"),
        ("--tag '!canary'", "cannot be negated"),
        ("--tag ''", "is empty"),
        ("--tag A", "including case"),
        ("--release '>=2'", "ranges"),
        ("--meta 'owner!=ann'", "equality"),
        ("--zone east,west", "not a list"),
        ("--status critical --healthy", "are healthy"),
    ] {
        shell.assert_prints(&format!("c service show web {filter}"), &[hint, "[]"]);
        shell.assert_prints(&format!("c service pick web {filter}"), &[hint]);
    }

    shell.assert_prints(&watch("--tag a,b"), &["repeat it", "[]"]);
    shell.assert_prints("c service pick web --tag a,b --wait 100ms", &["repeat it"]);
    shell.assert_prints("c service pick web --exclude one,two", &["repeat it"]);
    assert_eq!(shell.run("c service pick web --tag x,y"), "one\n");
}

#[test]
fn a_response_without_a_warning_field_has_the_hint_in_a_header() {
    let shell = with_instances();
    for read in ["/web?watch=true", "/web?min=1&wait=10ms", "/web?format=prometheus", "?format=prometheus"] {
        assert!(shell.warning(&format!("/v1/services{read}&tag=a,b")).is_some(), "{read}");
        assert_eq!(shell.warning(&format!("/v1/services{read}&tag=x,y")), None, "{read}");
    }
}

#[test]
fn a_watch_leaves_out_an_instance_with_weight_zero() {
    let shell = with_instances();
    shell.run("c service weight web one 0");

    shell.assert_prints(&watch(""), &["[two]"]);
    shell.assert_prints(&watch("--all"), &["[one two]"]);
}
