//! Tracks the known addresses of one member, and the ID of its current process.
//!
//! A *hint* is an IP address at which the member was seen, and which DNS may not have yet. It is dialed as if the member's
//! host name resolved to it. So TLS still verifies that name, and a wrong hint costs only a failed attempt.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;

use super::address::PeerAddress;
use super::presence::Presence;
use crate::types::NodeId;

/// How many addresses are kept in addition to the one from the membership. The newest ones are kept.
const MAX_EXTRA_ADDRESSES: usize = 4;

/// The addresses and the process ID of one member, shared by all connections to it.
pub struct PeerAddresses {
    pub id: NodeId,
    pub presence: Presence,
    known: Mutex<AddressList>,
    /// The process that last completed a handshake, or 0 if none has reported an ID.
    process: watch::Sender<u64>,
}

struct AddressList {
    /// The address from the membership, followed by the additional ones, newest first. Never empty.
    addresses: Vec<Arc<PeerAddress>>,
    reached: Option<Arc<PeerAddress>>,
    /// Newest first.
    hints: Vec<IpAddr>,
}

impl PeerAddresses {
    pub fn new(id: NodeId, address: &str) -> Arc<Self> {
        let known =
            AddressList { addresses: vec![PeerAddress::new(address)], reached: None, hints: Vec::new() };
        Arc::new(Self {
            id,
            presence: Presence::default(),
            known: Mutex::new(known),
            process: watch::Sender::default(),
        })
    }

    fn known(&self) -> MutexGuard<'_, AddressList> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the address from the membership. Returns `false` if it is unchanged.
    pub fn set_primary(&self, address: &str) -> bool {
        let places = &mut self.known().addresses;
        if *places[0].address == *address {
            return false;
        }
        let known_index = places.iter().position(|peer_address| *peer_address.address == *address);
        places[0] =
            known_index.map_or_else(|| PeerAddress::new(address), |known_index| places.remove(known_index));
        true
    }

    /// Adds an alternative address. Returns `false` if it was already known.
    pub fn add_alternative(&self, address: &str) -> bool {
        let places = &mut self.known().addresses;
        let known = places.iter().position(|peer_address| *peer_address.address == *address);
        match known {
            Some(0) => {}
            Some(known_index) => places[1..=known_index].rotate_right(1),
            None => places.insert(1, PeerAddress::new(address)),
        }
        places.truncate(1 + MAX_EXTRA_ADDRESSES);
        known.is_none()
    }

    /// Returns the addresses to dial, the most likely one first.
    pub fn candidates(&self) -> Vec<Arc<PeerAddress>> {
        let known = self.known();
        let mut places = known.addresses.clone();
        places.sort_by_key(|peer_address| {
            !known.reached.as_ref().is_some_and(|reached| Arc::ptr_eq(reached, peer_address))
        });
        places
    }

    pub fn contains(&self, peer_address: &Arc<PeerAddress>) -> bool {
        self.known().addresses.iter().any(|known| Arc::ptr_eq(known, peer_address))
    }

    /// Records a successful dial, which outdates all other hints.
    pub fn mark_reached(&self, peer_address: &Arc<PeerAddress>, ip: IpAddr) {
        let mut known = self.known();
        known.reached = Some(peer_address.clone());
        known.hints = Vec::from_iter(peer_address.is_name().then_some(ip));
    }

    /// Adds a hint. Returns whether there is a new address to dial.
    pub fn add_hint(&self, ip: IpAddr) -> bool {
        let mut known = self.known();
        let is_new = !known.hints.contains(&ip) && known.addresses.iter().any(|it| it.hinted(ip).is_some());
        if is_new {
            known.hints.insert(0, ip);
            known.hints.truncate(MAX_EXTRA_ADDRESSES);
        }
        is_new
    }

    pub fn hints(&self) -> Vec<IpAddr> {
        self.known().hints.clone()
    }

    pub fn process(&self) -> u64 {
        *self.process.borrow()
    }

    pub fn set_process(&self, process: u64) {
        if process != 0 {
            self.process.send_if_modified(|known| std::mem::replace(known, process) != process);
        }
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
    fn newest_addresses_are_kept_with_the_membership_address() {
        let member = PeerAddresses::new(2, "a:1");
        let list = || {
            member
                .candidates()
                .iter()
                .map(|peer_address| peer_address.address.to_string())
                .collect::<Vec<_>>()
        };
        assert!(!member.add_alternative("a:1"));
        assert!(member.add_alternative("b:1"));
        assert!(member.add_alternative("c:1"));
        assert!(!member.add_alternative("b:1"));
        assert_eq!(list(), ["a:1", "b:1", "c:1"]);
        for known_index in ["d:1", "e:1", "f:1"] {
            assert!(member.add_alternative(known_index));
        }
        assert_eq!(list(), ["a:1", "f:1", "e:1", "d:1", "b:1"]);
        member.mark_reached(&member.candidates()[2], [127, 0, 0, 1].into());
        assert_eq!(list()[0], "e:1");
        let before = member.candidates();
        assert!(member.set_primary("e:1"));
        assert!(!member.set_primary("e:1"));
        assert_eq!(list(), ["e:1", "f:1", "d:1", "b:1"]);
        assert!(member.contains(&before[0]), "the address at which it was reached is now the membership's");
        assert!(!member.contains(&before[1]), "the address at which it was reached is now the membership's");
    }
}
