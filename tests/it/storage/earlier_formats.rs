//! Runs the tests of `formats.rs` for the releases before the last, so that a release does not slow the fast tier.

use coracle_tests::program::Release;

use super::formats::{opens_whole, verifies_and_restores_backup};

#[tokio::test(flavor = "multi_thread")]
async fn data_and_backups_of_earlier_releases_open() {
    for &release in Release::ALL.iter().filter(|it| **it != Release::LAST) {
        println!("{}", release.version);
        opens_whole(release, "stopped").await;
        opens_whole(release, "killed").await;
        if release != Release::V0_1_0 {
            verifies_and_restores_backup(release).await;
        }
    }
}
