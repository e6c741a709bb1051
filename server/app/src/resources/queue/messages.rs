//! Reads and lists the messages of a queue without receiving them.

use coracle_recipes::queue::barrier::DeliveryMode;
use coracle_recipes::queue::{
    self, Kind, MessageDetails, MessageHandle, MessageId, MessageStateKind, OwnItemState, Receipt, Rejection,
};
use coracle_store::{Revision, View};

use super::config;
use super::item::has_delivery_mode;
use crate::error::queue::rejection_error;
use crate::request::objects::{ListNames, ObjectLister, ReadObject};
use crate::{ApiError, App};

/// Selects messages of one queue.
pub struct MessageSelector {
    pub queue: String,
    pub state: Option<MessageStateKind>,
    /// Items of this generation of a barrier queue, in their order.
    pub generation: Option<u64>,
}

/// The result of [`read_message`].
pub struct MessageRead {
    pub item: MessageDetails,
    /// The producer's receipt, if the queue delivers each item to its producer and this one may proceed.
    pub receipt: Option<Receipt>,
    pub revision: Revision,
}

/// Reads one message. It has a receipt if its producer is to acknowledge it or, `with_receipt`, if it is in flight.
///
/// # Errors
/// There is no such message.
pub fn read_message(
    app: &App,
    name: &str,
    id: MessageId,
    with_receipt: bool,
) -> Result<MessageRead, ApiError> {
    let (found, own, revision) = app.node.read(|store| {
        let view = store.view();
        (queue::find(view, name, id), queue::own_item_state(view, name, id), store.revision())
    });
    let Some(found) = found else {
        return Err(rejection_error(&Rejection::MessageNotFound(id)).at_revision(revision));
    };

    let item = found.read();
    let receipt = match (own, &item.status) {
        (OwnItemState::Released { delivery, turn: true, .. }, _)
            if has_delivery_mode(app, name, DeliveryMode::Own) =>
        {
            Some(Receipt { id, delivery })
        }
        (_, queue::MessageStatus::InFlight { delivery, assigned: false, .. }) if with_receipt => {
            Some(Receipt { id, delivery: *delivery })
        }
        _ => None,
    };
    Ok(MessageRead { item, receipt, revision })
}

/// The name of a queue's dead-letter queue, in this node's state.
#[must_use]
pub fn dead_letters(app: &App, name: &str) -> String {
    config(app, name).dead_letter.map_or_else(|| format!("{name}{}", queue::DEAD_LETTER_SUFFIX), String::from)
}

impl MessageSelector {
    /// Checks that this selection can be watched. A release moves all items of a generation in one step, without an
    /// event for each item.
    ///
    /// # Errors
    /// The selection cannot be watched.
    pub fn check_watchable(&self, app: &App) -> Result<(), ApiError> {
        if self.generation.is_some() {
            let why = "cannot be combined with watch, because a released generation only shrinks";
            return Err(ApiError::invalid_argument("generation", why));
        }

        match self.state {
            Some(MessageStateKind::Held) => Err(ApiError::invalid_argument(
                "state",
                "held items cannot be watched; watch all messages instead",
            )),
            Some(MessageStateKind::Ready) if config(app, &self.queue).kind == Kind::Barrier => {
                let why = "the ready items of a barrier queue cannot be watched, because a whole generation becomes ready at once; watch all messages instead";
                Err(ApiError::invalid_argument("state", why))
            }
            _ => Ok(()),
        }
    }

    /// A lister for these messages. `render` converts each one.
    pub fn lister<B: 'static>(
        &self,
        render: impl Fn(MessageHandle) -> B + Send + Sync + 'static,
    ) -> ObjectLister<impl ListNames + 'static, impl ReadObject<B> + 'static> {
        let queue = self.queue.clone();
        let show = move |view: View<'_>, position: &str| {
            let id = MessageId::from_end(&unhex(position))?;
            queue::find(view, &queue, id).map(&render)
        };
        ObjectLister { names: self.positions(), read: show, scanned_recipe: None }
    }

    /// Lists the positions of the messages after a given position.
    fn positions(&self) -> impl ListNames + 'static {
        let queue = self.queue.clone();
        let state = self.state;
        let generation = self.generation;
        move |view: View<'_>, after: Option<&str>, limit: usize| {
            let after = after.map(unhex);
            let positions = match generation {
                Some(number) => {
                    let Some(slot) = queue::slot_of(view, &queue, number) else { return Vec::new() };
                    let after = after.as_deref().and_then(MessageId::from_end);
                    let items = queue::items(view, &queue, slot, after, limit);
                    items.into_iter().map(|found| found.position).collect()
                }
                None => queue::positions(view, &queue, &queue::MessageQuery { state, after, limit }),
            };
            positions.iter().map(|position| hex(position)).collect()
        }
    }
}

/// Encodes a position as text for a cursor.
pub(super) fn hex(bytes: &[u8]) -> String {
    use std::fmt::Write as _;
    bytes.iter().fold(String::with_capacity(bytes.len() * 2), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

fn unhex(text: &str) -> Vec<u8> {
    let pair = |at: usize| text.get(at..at + 2).and_then(|pair| u8::from_str_radix(pair, 16).ok());
    (0..text.len()).step_by(2).filter_map(pair).collect()
}
