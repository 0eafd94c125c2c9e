//! The places for logins whose credentials are not known to be right.

use std::net::IpAddr;

use crate::fair_queue::{FairQueue, Place};

/// A name that a caller at an address claims.
type Claim = (IpAddr, String);

/// Limits the logins in progress, with a share for each address.
///
/// An address has only one login for each name in the queue, so that a client that repeats a wrong password does not
/// delay the other users of its machine.
#[derive(Debug)]
pub struct LoginQueue {
    claims: FairQueue<Claim>,
    places: FairQueue,
}

/// A place of a [`LoginQueue`], which is released when dropped.
#[derive(Debug)]
pub struct LoginPlace {
    _place: Place,
    _claim: Place<Claim>,
}

impl LoginQueue {
    /// Returns a queue with this many places.
    pub fn new(places: usize) -> Self {
        Self { claims: FairQueue::with_share(usize::MAX, 1), places: FairQueue::new(places) }
    }

    /// Waits for a place to verify a login as `name`.
    pub async fn acquire(&self, address: IpAddr, name: &str) -> LoginPlace {
        let _claim = self.claims.acquire(&(address, name.to_owned())).await;
        LoginPlace { _place: self.places.acquire(&address.into()).await, _claim }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fair_queue::tests::poll;

    #[test]
    fn repeated_name_and_busy_address_leave_places_for_others() {
        let queue = LoginQueue::new(4);
        let mut logins = [(1, "eve"), (1, "eve"), (1, "bob"), (1, "ann"), (2, "eve")]
            .map(|(host, name)| Box::pin(queue.acquire([127, 0, 0, host].into(), name)));
        let places = logins.each_mut().map(poll);
        assert_eq!(places.each_ref().map(Option::is_some), [true, false, true, false, true]);
    }
}
