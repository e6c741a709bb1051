//! Tests damaged data directories. A torn log tail is normal after a crash; on any other damage the node refuses to
//! start, with a clear message.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::files;
use coracle_tests::seed;

/// Starts one node, writes some keys, and kills it.
async fn killed() -> Cluster {
    let mut cluster = Cluster::start(1).await;
    for n in 0..200 {
        cluster.nodes[0].http().put(&format!("/v1/kv/k{n:03}"), format!("value {n}")).expect(201).await;
    }
    cluster.nodes[0].kill9();
    cluster
}

fn segment(cluster: &Cluster) -> PathBuf {
    files::with_suffix(&cluster.nodes[0].data().join("log"), ".log").pop().expect("a segment")
}

async fn has_all(cluster: &mut Cluster) {
    let list = cluster.nodes[0].http().get("/v1/kv?prefix=k&limit=1000").expect(200).await.json();
    let items = list["items"].as_array().expect("items");
    assert_eq!(items.len(), 200);
    for (n, item) in items.iter().enumerate() {
        assert_eq!(
            (item["key"].as_str(), item["value"].as_str()),
            (Some(&*format!("k{n:03}")), Some(&*format!("value {n}")))
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn torn_log_tail_is_tolerated() {
    let mut cluster = killed().await;
    let segment = segment(&cluster);
    // Simulate a batch that was partly written when the power failed.
    for torn in [&[0x5a; 100][..], &[0xff; 4096], &[1, 0, 0, 0, 7]] {
        let end = files::used_length(&segment).next_multiple_of(8);
        files::overwrite(&segment, end, torn);
        cluster.nodes[0].restart().await;
        has_all(&mut cluster).await;
        cluster.nodes[0].kill9();
    }
    cluster.nodes[0].restart().await;
    has_all(&mut cluster).await;
    cluster.nodes[0].http().put("/v1/kv/more", "x").expect(201).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn flipped_byte_in_the_log_prevents_startup() {
    let mut cluster = killed().await;
    let segment = segment(&cluster);
    let intact = fs::read(&segment).expect("a segment");
    let end = files::used_length(&segment);
    for offset in [end / 3, end / 2, end - end / 4] {
        files::flip_byte(&segment, offset);
        let output = cluster.nodes[0].expect_start_failure().await;
        let name = segment.file_name().expect("a name").to_string_lossy().into_owned();
        assert!(output.contains(&name), "the message names no file: {output}");
        fs::write(&segment, &intact).expect("written");
    }
    cluster.nodes[0].restart().await;
    has_all(&mut cluster).await;
}

/// The high-water mark file covers an entry one second after it was written.
#[tokio::test(flavor = "multi_thread")]
async fn truncated_log_prevents_startup() {
    let mut cluster = Cluster::start(1).await;
    let mark = cluster.nodes[0].data().join("HIGH-WATER");
    let http = cluster.nodes[0].http().clone();
    http.put("/v1/kv/early", "x").expect(201).await;
    let segment = segment(&cluster);
    let cut = files::used_length(&segment);
    http.put("/v1/kv/late", "x").expect(201).await;
    let before = fs::read(&mark).expect("a mark");
    wait::within("the high-water mark advances", Duration::from_secs(10), || async {
        http.put("/v1/kv/later", "x").send().await?;
        anyhow::ensure!(fs::read(&mark)? != before, "not yet");
        anyhow::Ok(())
    })
    .await;
    cluster.nodes[0].kill9();
    files::overwrite(&segment, cut, &vec![0; files::used_length(&segment) - cut]);
    let output = cluster.nodes[0].expect_start_failure().await;
    assert!(output.contains("HIGH-WATER") || output.contains("lost"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_log_prevents_startup() {
    let mut cluster = killed().await;
    fs::remove_dir_all(cluster.nodes[0].data().join("log")).expect("removed");
    let output = cluster.nodes[0].expect_start_failure().await;
    println!("{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_checkpoint_prevents_startup() {
    let mut cluster = killed().await;
    cluster.nodes[0].restart().await;
    cluster.nodes[0].terminate().await;
    let database = files::with_suffix(cluster.nodes[0].data(), ".redb").pop().expect("a checkpoint");
    let intact = fs::read(&database).expect("a checkpoint");
    // Damage a stored value, which the database itself would not detect.
    let needle = b"value 123";
    let places: Vec<usize> =
        intact.windows(needle.len()).enumerate().filter(|(_, w)| w == needle).map(|(at, _)| at).collect();
    assert!(!places.is_empty(), "the value does not appear verbatim in the checkpoint");
    let mut damaged = intact.clone();
    for place in &places {
        damaged[place + 6] ^= 1;
    }
    fs::write(&database, &damaged).expect("written");
    let output = cluster.nodes[0].expect_start_failure().await;
    assert!(output.contains(".redb") || output.contains("checkpoint"), "{output}");
    // Also damage the start of the file, which holds the database's own metadata.
    let mut damaged = intact.clone();
    damaged[..256].fill(0);
    fs::write(&database, &damaged).expect("written");
    cluster.nodes[0].expect_start_failure().await;
    fs::write(&database, &intact).expect("written");
    cluster.nodes[0].restart().await;
    has_all(&mut cluster).await;
}

/// After any byte of any file is flipped, the node either refuses to start or has all of its data.
#[tokio::test(flavor = "multi_thread")]
async fn no_flipped_byte_is_served() {
    let mut cluster = killed().await;
    let copy = cluster.folder().join("copy");
    files::copy(cluster.nodes[0].data(), &copy);
    let all: Vec<PathBuf> =
        files::with_suffix(&copy, "").into_iter().filter(|path| files::used_length(path) > 0).collect();
    for round in 0..16 {
        files::restore(&copy, cluster.nodes[0].data());
        let path = &all[round % all.len()];
        let offset = usize::try_from(seed::next_in(0..files::used_length(path) as u64)).expect("an offset");
        let place = cluster.nodes[0].data().join(path.strip_prefix(&copy).expect("in the copy"));
        files::flip_byte(&place, offset);
        println!("flipped {offset} of {}", place.display());
        cluster.nodes[0].start();
        let served = tokio::time::timeout(std::time::Duration::from_secs(20), async {
            loop {
                if !cluster.nodes[0].is_running() {
                    return false;
                }
                if cluster.nodes[0].http().get("/readyz").send().await.is_ok_and(|reply| reply.status == 200)
                {
                    return true;
                }
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            }
        })
        .await
        .expect("the node becomes ready or exits");
        assert!(!cluster.nodes[0].log().contains("panicked"), "a panic");
        if served {
            has_all(&mut cluster).await;
        }
        cluster.nodes[0].kill9();
    }
}
