//! Tests the options for watchers that write files: `--settle`, `--min` and `kv export --delete`.

use super::fixture::Scene;

#[tokio::test]
async fn a_service_watch_skips_updates_below_the_minimum() {
    let fixture = Scene::new().await;
    let http = fixture.cluster.nodes[0].http();
    let path = |id: &str| format!("/v1/services/web/instances/{id}");
    fixture.script("render", r#"echo "[$CORACLE_SERVICE_ADDRESSES]" >>runs"#);
    let _watch = fixture.start("coracle service watch web --min 2 --settle 50ms -- ./render");
    fixture.has("said", "instances=0 min=2").await;
    for id in ["a", "b"] {
        http.put(&path(id), format!(r#"{{"address":"{id}"}}"#)).expect(201).await;
    }
    fixture.has("runs", "[a b]").await;
    fixture.run("true >said").await;
    http.post(&(path("a") + "/renew?status=critical"), "").expect(200).await;
    fixture.has("said", "instances=1 min=2").await;
    http.put(&path("c"), r#"{"address":"c"}"#).expect(201).await;
    fixture.has("runs", "[b c]").await;
    assert_eq!(fixture.read("runs"), "[a b]\n[b c]\n");
}

#[tokio::test]
async fn a_failed_reload_is_repeated_without_a_change() {
    let fixture = Scene::new().await;
    fixture.script("reload", r#"echo run >>"$1"; [ "$(wc -l <"$1")" -eq 3 ]"#);
    for kind in ["kv", "service"] {
        let _once = fixture.start(&format!("coracle {kind} watch web --no-retry -- ./reload {kind}.once"));
        fixture.has(&format!("{kind}.once"), "run").await;
        let _watch = fixture.start(&format!("coracle {kind} watch web -- ./reload {kind}.runs"));
        fixture.has(&format!("{kind}.runs"), "run\nrun\nrun\n").await;
        assert_eq!(fixture.read(&format!("{kind}.once")), "run\n");
    }
}

#[tokio::test]
async fn a_key_watch_runs_once_for_a_burst() {
    let fixture = Scene::new().await;
    let http = fixture.cluster.nodes[0].http();
    fixture.script("render", "grep -o '\"key\"' | wc -l >>runs");
    let _watch = fixture.start("coracle kv watch --prefix app/ --min 1 --settle 2s -- ./render");
    fixture.has("said", "keys=0 min=1").await;
    let put = async |n| http.put(&format!("/v1/kv/app/{n}"), "x").expect(201).await;
    put(0).await;
    futures::future::join_all((1..10).map(put)).await;
    fixture.has("runs", "10").await;
    assert_eq!(fixture.read("runs"), "10\n");
}

#[tokio::test]
async fn an_export_deletes_only_its_own_files() {
    let fixture = Scene::new().await;
    let http = fixture.cluster.nodes[0].http();
    let export = "coracle kv export etc --prefix app/ --delete";
    let listing = async || {
        fixture.run("find etc -mindepth 1 ! -name ..coracle-export.json | cut -c5- | LC_ALL=C sort | xargs >listing").await;
        fixture.read("listing").trim().to_owned()
    };
    for key in ["stays", "gone", "edited", "file", "folder/a", "deep/er/a", "mixed/a", "shared"] {
        let put = http.put(&format!("/v1/kv/app/{key}"), "{}").header("content-type", "application/json");
        put.expect(201).await;
    }
    http.put("/v1/kv/other/shared", "{}").expect(201).await;
    fixture.run("coracle kv export etc --prefix other/ --delete").await;
    fixture.run(export).await;
    fixture.run("echo mine | tee etc/mine etc/mixed/mine >etc/edited").await;

    for key in ["gone", "edited", "file", "folder/a", "deep/er/a", "mixed/a", "shared"] {
        fixture.run(&format!("coracle kv del app/{key}")).await;
    }
    // Neither a plain export nor one below the minimum deletes anything.
    let before = listing().await;
    fixture.run("coracle kv export etc --prefix app/").await;
    assert_eq!(fixture.start(&format!("{export} --min 2")).code().await, Some(4));
    assert_eq!(listing().await, before);

    // A file becomes a directory, and a directory becomes a file.
    for key in ["file/a", "folder"] {
        http.put(&format!("/v1/kv/app/{key}"), "x").expect(201).await;
    }
    fixture.run(&format!("{export} -o ndjson >summary")).await;
    assert_eq!(
        listing().await,
        "..content-types.json edited file file/a folder mine mixed mixed/mine shared stays"
    );
    assert!(fixture.read("summary").contains(r#""deleted":5"#), "{}", fixture.read("summary"));
    assert!(!fixture.read("etc/..content-types.json").contains("gone"));
    fixture.has("said", "changed after the export").await;

    fixture.run("coracle kv import etc --prefix copy/").await;
    assert!(!fixture.read("said").contains("coracle-export"));
    http.get("/v1/kv/copy/..coracle-export.json").expect(404).await;
}

const EXPORT: &str = "coracle kv export etc --prefix app/ --delete";

#[tokio::test]
async fn copying_nothing_warns() {
    let fixture = Scene::new().await;
    fixture.run(EXPORT).await;
    fixture.has("said", "warning: no key starts with the prefix").await;
    fixture.run("mkdir empty").await;
    fixture.run("coracle kv import empty --prefix app/").await;
    fixture.has("said", "warning: the directory has no files").await;
}

#[tokio::test]
async fn only_files_count_towards_the_minimum_of_an_export() {
    let fixture = Scene::new().await;
    fixture.run("coracle kv put app/site.yml live").await;
    fixture.run(&format!("{EXPORT} --min 1")).await;
    fixture.run("coracle kv del app/site.yml").await;
    for key in ["app/", "app/conf.d/", "app/a//b"] {
        fixture.run(&format!("coracle kv put {key} x")).await;
    }
    assert_eq!(fixture.start(&format!("{EXPORT} --min 1")).code().await, Some(4));
    assert_eq!(fixture.read("etc/site.yml"), "live");
}

#[tokio::test]
async fn an_export_keeps_what_was_there_before_it() {
    let fixture = Scene::new().await;
    fixture.run("mkdir -p etc/conf.d").await;
    fixture.run("printf mine >etc/mine").await;
    fixture.run("coracle kv put app/mine mine").await;
    fixture.run("coracle kv put app/conf.d/a 1").await;
    fixture.run(&format!("{EXPORT} -o ndjson >summary")).await;
    assert!(fixture.read("summary").contains(r#""unchanged":1"#), "{}", fixture.read("summary"));
    fixture.run(EXPORT).await;
    for key in ["mine", "conf.d/a"] {
        fixture.run(&format!("coracle kv del app/{key}")).await;
    }
    fixture.run(EXPORT).await;
    assert_eq!(fixture.read("etc/mine"), "mine");
    assert!(fixture.path("etc/conf.d").is_dir());
    assert!(!fixture.path("etc/conf.d/a").exists());
    fixture.has("said", "no export wrote it").await;
}

#[tokio::test]
async fn an_export_keeps_a_file_whose_key_exists() {
    let fixture = Scene::new().await;
    fixture.run("coracle kv put app/site.yml live").await;
    fixture.run(EXPORT).await;
    fixture.run("coracle kv put app/site.yml/old 1").await;
    assert_eq!(fixture.start(EXPORT).code().await, Some(1));
    assert_eq!(fixture.read("etc/site.yml"), "live");
}

#[tokio::test]
async fn an_export_does_not_go_back_to_older_data_by_accident() {
    let fixture = Scene::new().await;
    let empty = Scene::new().await;
    let http = fixture.cluster.nodes[0].http();
    let first = http.put("/v1/kv/app/a", "1").expect(201).await.json()["revision"].clone();
    http.put("/v1/kv/app/b", "2").expect(201).await;
    fixture.run(EXPORT).await;

    let elsewhere = format!("coracle kv export {} --prefix app/ --delete", fixture.path("etc").display());
    assert_eq!(empty.start(&elsewhere).code().await, Some(4));
    assert_eq!(fixture.read("etc/a") + &fixture.read("etc/b"), "12");

    fixture.run(&format!("{EXPORT} --revision {first}")).await;
    assert_eq!(fixture.read("etc/a") + &fixture.read("etc/b"), "1");
}

#[tokio::test]
async fn a_first_export_that_waits_for_another_writes_the_latest_keys() {
    let fixture = Scene::new().await;
    fixture.run("mkdir etc").await;
    fixture.run("coracle kv put app/a old").await;
    let other = std::fs::File::open(fixture.path("etc")).unwrap();
    other.lock().unwrap();
    let mut export = fixture.start(EXPORT);
    fixture.has("said", "waiting for another export").await;
    fixture.run("coracle kv put app/a new").await;
    other.unlock().unwrap();
    assert_eq!(export.code().await, Some(0));
    assert_eq!(fixture.read("etc/a"), "new");
}
