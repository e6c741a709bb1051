//! The key-value workload. Many clients write, compare, read and list a few keys while history is compacted (C1, C3 to
//! C12).

mod model;
mod reads;
mod writes;

use coracle_app::cluster::{self, CompactionTarget};
use coracle_app::resources::kv::KeySelector;
use coracle_store::{Action, Key, ResourceType, Revision};
use futures::future::try_join3;

use super::requests::{Reader, random_timeout};
use crate::load_context::LoadContext;
use crate::rng::SeededRng;
use crate::verdict::{Verdict, ensure};

pub use writes::write;

const FOLDER: Folder = Folder("keys/");

/// The prefix of the keys of one load.
#[derive(Clone, Copy)]
pub struct Folder(pub &'static str);

impl Folder {
    const SIZE: u8 = 6;

    fn key(self, number: u8) -> Key {
        Key::new(ResourceType::KV, format!("{}{number}", self.0).as_bytes())
    }

    pub fn any_key(self, rng: &SeededRng) -> Key {
        self.key(rng.draw(0..Self::SIZE))
    }

    fn all(self) -> KeySelector {
        KeySelector::Prefix(self.0.into())
    }

    /// Selects either all keys of the folder or a random range.
    pub fn some_keys(self, rng: &SeededRng) -> KeySelector {
        let (first, name) = (rng.draw(0..Self::SIZE), |number| self.key(number).name().to_vec());
        rng.pick(&[self.all(), KeySelector::Range(name(first), Some(name(first + 3)))])
    }
}

pub async fn run(scene: LoadContext) -> Verdict {
    let read = async |client| reads::read(Reader::new(&scene, client, FOLDER.0)).await;
    try_join3(
        write(&scene, FOLDER),
        scene.checking_callers("reader", 3..=7, read),
        compact(&scene, FOLDER.0),
    )
    .await?;
    Ok(())
}

/// Compacts history periodically, and checks that exactly the requested revisions are removed (C9).
pub async fn compact(scene: &LoadContext, subject: &str) -> Verdict {
    let client = scene.client("compactor");
    let pace = client.rng.pick(&[500, 3000]);
    while scene.is_running() {
        client.rng.sleep_millis(0..=pace).await;
        let target = Revision(scene.ledger().revision().0.saturating_sub(client.rng.pick(&[0, 3, 30])));
        let request =
            async move |app, caller| cluster::compact(&app, caller, CompactionTarget::UpTo(target)).await;
        let call =
            client.call(subject, format!("compact to {target}"), random_timeout(&client.rng), request).await;
        if let Some(done) = call.success() {
            let (told, real) = (done.outcome, scene.ledger().compacted());
            ensure!(
                (target..=real).contains(&told),
                "C9",
                subject,
                "compaction to {target} reported {told}, and history is compacted to {real}"
            );
            scene.count("keys: compacted by a client");
        }
    }
    let (mut before, mut asked) = (Revision(0), Revision(0));
    for entry in &scene.ledger().entries {
        if let Some(Action::Compact(target)) = entry.command.as_ref().map(|command| &command.action) {
            asked = asked.max(*target);
        }
        let now = entry.compacted;
        ensure!(
            (before..=asked).contains(&now),
            "C9",
            subject,
            "the compacted revision moved from {before} to {now}, backwards or past the request, in {entry:?}"
        );
        before = now;
    }
    Ok(())
}
