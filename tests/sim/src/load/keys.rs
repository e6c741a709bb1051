//! The key-value workload. Many clients write, compare, read and list a few keys while history is compacted (C1, C3 to
//! C12).

mod model;
mod reads;
mod writes;

use coracle_app::cluster::{self, Forget};
use coracle_app::kv::Keys;
use coracle_store::{Action, Family, Key, Revision};
use futures::future::try_join3;

use super::asking::{Reader, patience};
use crate::dice::Dice;
use crate::scene::Scene;
use crate::verdict::{Verdict, ensure};

pub use writes::write;

const FOLDER: Folder = Folder("keys/");

/// The prefix of the keys of one load.
#[derive(Clone, Copy)]
pub struct Folder(pub &'static str);

impl Folder {
    const SIZE: u8 = 6;

    fn key(self, number: u8) -> Key {
        Key::new(Family::KV, format!("{}{number}", self.0).as_bytes())
    }

    pub fn any_key(self, dice: &Dice) -> Key {
        self.key(dice.draw(0..Self::SIZE))
    }

    fn all(self) -> Keys {
        Keys::Prefix(self.0.into())
    }

    /// All of them, or a range.
    pub fn some_keys(self, dice: &Dice) -> Keys {
        let (first, name) = (dice.draw(0..Self::SIZE), |number| self.key(number).name().to_vec());
        dice.pick(&[self.all(), Keys::Range(name(first), Some(name(first + 3)))])
    }
}

pub async fn run(scene: Scene) -> Verdict {
    let read = async |client| reads::read(Reader::new(&scene, client, FOLDER.0)).await;
    try_join3(write(&scene, FOLDER), scene.judges("reader", 3..=7, read), compact(&scene, FOLDER.0)).await?;
    Ok(())
}

/// Compacts history periodically, and checks that exactly the requested revisions are removed (C9).
pub async fn compact(scene: &Scene, subject: &str) -> Verdict {
    let client = scene.client("compactor");
    let pace = client.dice.pick(&[500, 3000]);
    while scene.goes_on() {
        client.dice.rest(0..=pace).await;
        let target = Revision(scene.ledger().revision().0.saturating_sub(client.dice.pick(&[0, 3, 30])));
        let request = async move |app, caller| cluster::compact(&app, caller, Forget::UpTo(target)).await;
        let call =
            client.call(subject, format!("compact to {target}"), patience(&client.dice), request).await;
        if let Some(done) = call.yes() {
            let (told, real) = (done.outcome, scene.ledger().compacted());
            ensure!(
                (target..=real).contains(&told),
                "C9",
                subject,
                "asked for {target}, told {told}, compacted to {real}"
            );
            scene.count("keys: compacted by a caller");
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
            "history began at {before}, and at {now} after {entry:?}"
        );
        before = now;
    }
    Ok(())
}
