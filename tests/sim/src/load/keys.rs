//! The key-value workload. Many clients write, compare, read and list a few keys while history is compacted (C1, C3 to
//! C12).

mod model;
mod reads;
mod writes;

use coracle_app::cluster::{self, CompactionTarget};
use coracle_app::resources::kv::KeySelector;
use coracle_store::etcd::EtcdCommand;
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
        let first = rng.draw(0..Self::SIZE);
        let name = |number| self.key(number).name().to_vec();
        rng.pick(&[self.all(), KeySelector::Range(name(first), Some(name(first + 3)))])
    }
}

pub async fn run(load_context: LoadContext) -> Verdict {
    let read = async |client| reads::read(Reader::new(&load_context, client, FOLDER.0)).await;
    try_join3(
        write(&load_context, FOLDER),
        load_context.checking_callers("reader", 3..=7, read),
        compact(&load_context, FOLDER.0),
    )
    .await?;
    Ok(())
}

/// Compacts history periodically, and checks that exactly the requested revisions are removed (C9).
pub async fn compact(load_context: &LoadContext, subject: &str) -> Verdict {
    let client = load_context.client("compactor");
    let pace = client.rng.pick(&[500, 3000]);
    let lags = client.rng.pick(&[[0, 3, 30], [0, 3, 30], [30, 100, 300]]);

    while load_context.is_running() {
        client.rng.sleep_millis(0..=pace).await;
        let target = Revision(load_context.ledger().revision().0.saturating_sub(client.rng.pick(&lags)));
        let request =
            async move |app, caller| cluster::compact(&app, caller, CompactionTarget::UpTo(target)).await;
        let call =
            client.call(subject, format!("compact to {target}"), random_timeout(&client.rng), request).await;

        if let Some(done) = call.success() {
            let reported = done.outcome;
            let real = load_context.ledger().compacted();
            ensure!(
                (target..=real).contains(&reported),
                "C9",
                subject,
                "compaction to {target} reported {reported}, and history is compacted to {real}"
            );
            load_context.count("keys: compacted by a client");
        }
    }

    let mut before = Revision(0);
    let mut requested = Revision(0);
    for entry in &load_context.ledger().entries {
        if let Some(Action::Compact(target) | Action::Etcd(EtcdCommand::Compact(target))) =
            entry.command.as_ref().map(|command| &command.action)
        {
            requested = requested.max(*target);
        }
        let now = entry.compacted;
        ensure!(
            (before..=requested).contains(&now),
            "C9",
            subject,
            "the compacted revision moved from {before} to {now}, backwards or past the request, in {entry:?}"
        );
        before = now;
    }
    Ok(())
}
