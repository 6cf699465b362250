//! Limits the number of concurrent connections to a listening port, in total and per client
//! address. A client that opens too many connections cannot lock out clients at other addresses,
//! and idle connections are evicted to make room. This file only does the accounting: the caller
//! accepts and closes the connections.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The connections that a port may have. One address may have half of them.
#[derive(Debug)]
pub struct ConnectionLimit {
    limit: usize,
    taken: Arc<Mutex<TakenSlots>>,
}

#[derive(Debug, Default)]
struct TakenSlots {
    /// A logical clock that advances with each event. It supplies the IDs of slots and the times in
    /// `idle_since`.
    clock: u64,
    slots: BTreeMap<u64, Slot>,
}

#[derive(Debug)]
struct Slot {
    address: IpAddr,
    /// `None` while a request is in progress.
    idle_since: Option<u64>,
    evict: oneshot::Sender<ConnectionLimitError>,
}

/// Yields the limit that was reached, when a new connection has taken the slot. Whoever holds this
/// receiver must then close the evicted connection.
type Eviction = oneshot::Receiver<ConnectionLimitError>;

/// Why a connection is rejected or evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionLimitError {
    /// The port has as many connections as it may have.
    AllTaken {
        /// The limit of the port.
        limit: usize,
    },
    /// The address has as many connections as one address may have.
    AllOfAddress {
        /// The limit of one address.
        limit: usize,
    },
}

impl ConnectionLimit {
    /// Allows `limit` connections in total, and half of them from one address.
    pub fn new(limit: usize) -> Self {
        Self {
            limit,
            taken: Arc::default(),
        }
    }

    /// Takes a slot for one connection from `address`. Dropping the `ConnectionPermit` frees it.
    ///
    /// # Errors
    /// [`ConnectionLimitError`].
    pub fn take(&self, address: IpAddr) -> Result<ConnectionPermit, ConnectionLimitError> {
        self.admit(address).map(|(permit, _)| permit)
    }

    /// Like [`Self::take`], for a connection that is idle until its first request.
    pub fn take_idle(
        &self,
        address: IpAddr,
    ) -> Result<(ConnectionPermit, Eviction), ConnectionLimitError> {
        let (permit, eviction) = self.admit(address)?;
        permit.set_idle(true);
        Ok((permit, eviction))
    }

    fn admit(&self, address: IpAddr) -> Result<(ConnectionPermit, Eviction), ConnectionLimitError> {
        let mut taken = self.taken.lock();
        taken.make_room(address, self.limit)?;

        let (evict, eviction) = oneshot::channel();
        let slot = Slot {
            address,
            idle_since: None,
            evict,
        };
        let id = taken.tick();
        taken.slots.insert(id, slot);

        let permit = ConnectionPermit {
            id,
            taken: Arc::clone(&self.taken),
        };
        Ok((permit, eviction))
    }
}

impl TakenSlots {
    const fn tick(&mut self) -> u64 {
        self.clock = self.clock.saturating_add(1);
        self.clock
    }

    /// At a limit, evicts the connection that has been idle longest. The address with the most
    /// connections loses it, so that one client's leak does not cost the others their connections.
    fn make_room(&mut self, address: IpAddr, limit: usize) -> Result<(), ConnectionLimitError> {
        let mut counts = BTreeMap::<IpAddr, usize>::new();
        for slot in self.slots.values() {
            let count = counts.entry(slot.address).or_default();
            *count = count.saturating_add(1);
        }

        let count = |of: IpAddr| counts.get(&of).copied().unwrap_or(0);
        let half = limit.div_ceil(2);
        let has_half = count(address) >= half;
        let reached = if self.slots.len() >= limit {
            ConnectionLimitError::AllTaken { limit }
        } else if has_half {
            ConnectionLimitError::AllOfAddress { limit: half }
        } else {
            return Ok(());
        };

        // An address that has its half may only replace one of its own connections.
        let candidates = self
            .slots
            .iter()
            .filter(|(_, slot)| !has_half || slot.address == address);
        let idle = candidates.filter(|(_, slot)| slot.idle_since.is_some());
        let (&id, _) = idle
            .min_by_key(|(_, slot)| (Reverse(count(slot.address)), slot.idle_since))
            .ok_or(reached)?;
        if let Some(slot) = self.slots.remove(&id) {
            // The connection may be ending already.
            slot.evict.send(reached).ok();
        }
        Ok(())
    }
}

/// One connection's slot within the limit. Dropping it frees the slot.
#[derive(Debug)]
pub struct ConnectionPermit {
    id: u64,
    taken: Arc<Mutex<TakenSlots>>,
}

impl ConnectionPermit {
    /// Notes whether the connection has no request in progress. Only an idle connection can be
    /// evicted.
    pub fn set_idle(&self, is_idle: bool) {
        let mut taken = self.taken.lock();
        let now = taken.tick();
        if let Some(slot) = taken.slots.get_mut(&self.id) {
            slot.idle_since = is_idle.then_some(slot.idle_since.unwrap_or(now));
        }
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut taken = self.taken.lock();
        taken.slots.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_leaves_half_of_the_connections_to_others() {
        let connection_limit = ConnectionLimit::new(5);
        let one = IpAddr::from([10, 0, 0, 1]);
        let other = IpAddr::from([10, 0, 0, 2]);
        let mut taken: Vec<ConnectionPermit> = (0..3)
            .map(|_| connection_limit.take(one).unwrap())
            .collect();
        let refused = |address| connection_limit.take(address).unwrap_err();
        assert_eq!(
            refused(one),
            ConnectionLimitError::AllOfAddress { limit: 3 }
        );
        taken.extend((0..2).map(|_| connection_limit.take(other).unwrap()));
        assert_eq!(refused(other), ConnectionLimitError::AllTaken { limit: 5 });
        taken.clear();
        assert!(connection_limit.take(one).is_ok());
        assert!(connection_limit.taken.lock().slots.is_empty());
    }

    #[test]
    fn a_new_connection_evicts_the_longest_idle_one_and_never_a_busy_one() {
        let connection_limit = ConnectionLimit::new(4);
        let take = || connection_limit.take_idle(IpAddr::from([10, 0, 0, 1]));
        let reached = ConnectionLimitError::AllOfAddress { limit: 2 };
        let (first, mut first_eviction) = take().unwrap();
        let (_second, mut second_eviction) = take().unwrap();
        first.set_idle(false);
        first.set_idle(true);
        let (third, _) = take().unwrap();
        assert_eq!(second_eviction.try_recv(), Ok(reached));
        first.set_idle(false);
        third.set_idle(false);
        assert_eq!(take().unwrap_err(), reached);
        assert!(first_eviction.try_recv().is_err());
    }

    #[test]
    fn a_full_port_evicts_a_connection_of_the_address_with_the_most_connections() {
        let connection_limit = ConnectionLimit::new(4);
        let mut taken = [1, 2, 2, 3, 4].map(|host| {
            let address = IpAddr::from([10, 0, 0, host]);
            connection_limit.take_idle(address).unwrap()
        });
        let evicted = taken
            .each_mut()
            .map(|(_, eviction)| eviction.try_recv().ok());
        let reached = ConnectionLimitError::AllTaken { limit: 4 };
        assert_eq!(evicted, [None, Some(reached), None, None, None]);
    }
}
