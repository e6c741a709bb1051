//! Tracks the known addresses of one member, and the ID of its current process.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;

use super::address::Address;
use crate::types::NodeId;

/// How many addresses are kept in addition to the one from the membership. The newest ones are kept.
const TOLD_MAX: usize = 4;

/// The addresses and the process ID of one member, shared by all connections to it.
pub struct Whereabouts {
    pub id: NodeId,
    known: Mutex<Known>,
    /// The process that last completed a handshake, or 0 if none has reported an ID.
    process: watch::Sender<u64>,
}

struct Known {
    /// The address from the membership, followed by the additional ones, newest first. Never empty.
    places: Vec<Arc<Address>>,
    reached: Option<Arc<Address>>,
    /// The process that responded to the last dial reported no process ID.
    is_older: bool,
}

impl Whereabouts {
    pub fn new(id: NodeId, address: &str) -> Arc<Self> {
        let known = Known { places: vec![Address::new(address)], reached: None, is_older: false };
        Arc::new(Self { id, known: Mutex::new(known), process: watch::Sender::default() })
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the address from the membership. Returns `false` if it is unchanged.
    pub fn settle(&self, address: &str) -> bool {
        let places = &mut self.known().places;
        if *places[0].address == *address {
            return false;
        }
        let told = places.iter().position(|place| *place.address == *address);
        places[0] = told.map_or_else(|| Address::new(address), |told| places.remove(told));
        true
    }

    /// Adds an alternative address. Returns `false` if it was already known.
    pub fn told(&self, address: &str) -> bool {
        let places = &mut self.known().places;
        let known = places.iter().position(|place| *place.address == *address);
        match known {
            Some(0) => {}
            Some(told) => places[1..=told].rotate_right(1),
            None => places.insert(1, Address::new(address)),
        }
        places.truncate(1 + TOLD_MAX);
        known.is_none()
    }

    /// Returns the addresses to dial, the most likely one first.
    pub fn places(&self) -> Vec<Arc<Address>> {
        let known = self.known();
        let mut places = known.places.clone();
        places
            .sort_by_key(|place| !known.reached.as_ref().is_some_and(|reached| Arc::ptr_eq(reached, place)));
        places
    }

    pub fn knows(&self, place: &Arc<Address>) -> bool {
        self.known().places.iter().any(|known| Arc::ptr_eq(known, place))
    }

    pub fn reached(&self, place: &Arc<Address>) {
        self.known().reached = Some(place.clone());
    }

    pub fn process(&self) -> u64 {
        *self.process.borrow()
    }

    pub fn greeted(&self, process: u64) {
        if process != 0 {
            self.process.send_if_modified(|known| std::mem::replace(known, process) != process);
        }
    }

    /// Records the process that responded to a dial from this node.
    pub fn answered(&self, process: u64) {
        self.known().is_older = process == 0;
        self.greeted(process);
    }

    pub fn is_older(&self) -> bool {
        self.known().is_older
    }

    /// Resolves when a different process has completed a handshake as this member.
    pub async fn replaced(&self, process: u64) {
        if process == 0 || self.process.subscribe().wait_for(|now| *now != process).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_addresses_win_and_that_of_the_membership_stays() {
        let member = Whereabouts::new(2, "a:1");
        let list = || member.places().iter().map(|place| place.address.to_string()).collect::<Vec<_>>();
        assert!(!member.told("a:1") && member.told("b:1") && member.told("c:1") && !member.told("b:1"));
        assert_eq!(list(), ["a:1", "b:1", "c:1"]);
        for told in ["d:1", "e:1", "f:1"] {
            assert!(member.told(told));
        }
        assert_eq!(list(), ["a:1", "f:1", "e:1", "d:1", "b:1"]);
        member.reached(&member.places()[2]);
        assert_eq!(list()[0], "e:1");
        let before = member.places();
        assert!(member.settle("e:1") && !member.settle("e:1"));
        assert_eq!(list(), ["e:1", "f:1", "d:1", "b:1"]);
        assert!(
            member.knows(&before[0]) && !member.knows(&before[1]),
            "the address at which it was reached is now the membership's"
        );
    }
}
