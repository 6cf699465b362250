//! Limits how many connections are open at the same time, in all and from one address. A client that opens too many connections
//! cannot lock out clients at other addresses. Must not accept or close connections.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

/// The connections that a port may have. One address may have half of them.
#[derive(Debug)]
pub struct ConnectionLimit {
    limit: usize,
    taken: Arc<Mutex<HashMap<IpAddr, usize>>>,
}

/// Why a connection is refused.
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
    /// Allows `limit` connections in all, and half of them from one address.
    pub fn new(limit: usize) -> Self {
        Self {
            limit,
            taken: Arc::default(),
        }
    }

    /// Takes a permit for one connection from `address`. Dropping the `ConnectionPermit` frees it.
    ///
    /// # Errors
    /// [`ConnectionLimitError`].
    pub fn take(&self, address: IpAddr) -> Result<ConnectionPermit, ConnectionLimitError> {
        let mut taken = self.taken.lock().unwrap_or_else(PoisonError::into_inner);
        let all: usize = taken.values().sum();
        if all >= self.limit {
            return Err(ConnectionLimitError::AllTaken { limit: self.limit });
        }
        let of_address = taken.get(&address).copied().unwrap_or(0);
        let limit = self.limit.div_ceil(2);
        if of_address >= limit {
            return Err(ConnectionLimitError::AllOfAddress { limit });
        }
        taken.insert(address, of_address.saturating_add(1));
        Ok(ConnectionPermit {
            address,
            taken: Arc::clone(&self.taken),
        })
    }
}

/// The permit of one connection.
#[derive(Debug)]
pub struct ConnectionPermit {
    address: IpAddr,
    taken: Arc<Mutex<HashMap<IpAddr, usize>>>,
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut taken = self.taken.lock().unwrap_or_else(PoisonError::into_inner);
        let left = taken
            .get(&self.address)
            .map_or(0, |count| count.saturating_sub(1));
        if left == 0 {
            taken.remove(&self.address);
        } else {
            taken.insert(self.address, left);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_leaves_half_of_the_connections_to_others() {
        let connection_limit = ConnectionLimit::new(5);
        let (one, other) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]));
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
        assert!(connection_limit.taken.lock().unwrap().is_empty());
    }
}
