//! A queue that is fair by user, by connection and by cost: weighted fair queueing.
//!
//! Each item gets the virtual time at which it would be complete if all who wait were served at once, and
//! the earliest one goes first. So a cheap item overtakes dear ones, and none waits for ever.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

/// Who waits.
#[derive(Clone, Debug, Default)]
pub struct Flow {
    pub(super) connection: u64,
    pub(super) user: Arc<str>,
}

/// An item's place: its virtual time, and its number. The default one is before all items.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place(u128, u64);

/// The items that wait.
#[derive(Debug)]
pub struct FairQueue<T> {
    items: BTreeMap<Place, (Demand, T)>,
    connections: BTreeMap<u64, WaitingConnection>,
    /// The number of waiting connections of each user.
    users: BTreeMap<Arc<str>, u64>,
    /// The virtual time: what each user would have got by now.
    now: u128,
    pushed: u64,
}

#[derive(Debug)]
struct Demand {
    connection: u64,
    cost: usize,
    /// The virtual time at which its service would begin.
    start: u128,
}

#[derive(Debug)]
struct WaitingConnection {
    user: Arc<str>,
    items: usize,
    /// The virtual time of its last item.
    end: u128,
}

impl<T> Default for FairQueue<T> {
    fn default() -> FairQueue<T> {
        let (items, connections, users) = Default::default();
        FairQueue { items, connections, users, now: 0, pushed: 0 }
    }
}

impl<T> FairQueue<T> {
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Whether a connection other than this flow's waits.
    pub(super) fn has_others(&self, flow: &Flow) -> bool {
        self.connections.keys().any(|connection| *connection != flow.connection)
    }

    pub fn push(&mut self, flow: Flow, cost: usize, item: T) -> Place {
        let connection = self.connections.entry(flow.connection).or_insert_with(|| {
            *self.users.entry(Arc::clone(&flow.user)).or_default() += 1;
            WaitingConnection { user: flow.user, items: 0, end: 0 }
        });
        // The connections of a user divide one share.
        let slowdown = u128::from(self.users[&connection.user]);
        let start = connection.end.max(self.now);
        connection.end = start + cost as u128 * slowdown;
        connection.items += 1;
        self.pushed += 1;
        let place = Place(connection.end, self.pushed);
        self.items.insert(place, (Demand { connection: flow.connection, cost, start }, item));
        place
    }

    /// The items in the order in which they are due.
    pub fn iter(&self) -> impl Iterator<Item = (Place, &T)> {
        self.items.iter().map(|(place, (_, item))| (*place, item))
    }

    /// Those that are due after a place.
    pub(super) fn after(&self, place: Place) -> impl Iterator<Item = (Place, &T)> {
        self.items.range((Excluded(place), Unbounded)).map(|(place, (_, item))| (*place, item))
    }

    /// Takes an item to serve it.
    pub fn serve(&mut self, place: Place) -> Option<T> {
        // If the time jumped to the item's end, a newcomer would wait for one item of every other connection.
        let (Demand { cost, start, .. }, _) = self.items.get(&place)?;
        let served = self.now + cost.div_ceil(self.users.len()) as u128;
        self.now = self.now.max(served.clamp(*start, place.0));
        self.remove(place)
    }

    /// Takes an item that is not served.
    pub fn remove(&mut self, place: Place) -> Option<T> {
        let (Demand { connection, .. }, item) = self.items.remove(&place)?;
        let Entry::Occupied(mut connection) = self.connections.entry(connection) else {
            unreachable!("it had an item")
        };
        connection.get_mut().items -= 1;
        if connection.get().items == 0 {
            let user = connection.remove().user;
            let connections = self.users.get_mut(&user).expect("it had a connection");
            *connections -= 1;
            if *connections == 0 {
                self.users.remove(&user);
            }
        }
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cost that each of these flows is served while each always has three items waiting.
    fn shares(flows: &[(&str, usize)]) -> Vec<usize> {
        let mut queue = FairQueue::default();
        let push = |queue: &mut FairQueue<usize>, nth: usize| {
            let (user, cost) = flows[nth];
            queue.push(Flow { connection: nth as u64, user: user.into() }, cost, nth);
        };
        (0..3 * flows.len()).for_each(|nth| push(&mut queue, nth % flows.len()));
        let mut served = vec![0; flows.len()];
        while served.iter().sum::<usize>() < 1_200_000 {
            let (place, _) = queue.iter().next().expect("all wait");
            let nth = queue.serve(place).expect("it is there");
            served[nth] += flows[nth].1;
            push(&mut queue, nth);
        }
        served.into_iter().map(|cost| (cost + 5_000) / 10_000).collect()
    }

    #[test]
    fn users_get_equal_shares_which_their_connections_divide_whatever_their_items_cost() {
        assert_eq!(shares(&[("", 1000), ("", 10)]), [60, 60]);
        assert_eq!(shares(&[("a", 100), ("a", 100), ("a", 7), ("b", 100)]), [20, 20, 20, 60]);
    }

    #[test]
    fn cheap_items_overtake_a_round_of_dear_ones_but_not_for_ever() {
        let mut queue = FairQueue::default();
        let push = |queue: &mut FairQueue<u64>, connection: u64, cost| {
            queue.push(Flow { connection, user: connection.to_string().into() }, cost, connection);
        };
        let serve = |queue: &mut FairQueue<u64>| {
            let (place, _) = queue.iter().next().expect("some wait");
            queue.serve(place)
        };
        (1..=10).for_each(|connection| push(&mut queue, connection, 1000));
        assert_eq!(serve(&mut queue), Some(1));
        let overtakers = (0..10_000).take_while(|_| {
            push(&mut queue, 0, 10);
            serve(&mut queue) == Some(0)
        });
        assert!((1..1000).contains(&overtakers.count()));
    }

    #[test]
    fn a_newcomer_overtakes_a_backlog_and_nothing_stays_of_those_who_have_left() {
        let mut queue = FairQueue::default();
        let flow = |connection| Flow { connection, user: "u".into() };
        let mut places: Vec<Place> =
            (0..200).map(|_| queue.push(flow(1), 1 << 20, "rude")).collect();
        places.push(queue.push(flow(2), 1 << 10, "polite"));
        assert_eq!(queue.iter().next().map(|(_, item)| *item), Some("polite"));
        places.into_iter().for_each(|place| _ = queue.remove(place));
        assert!(queue.is_empty() && queue.connections.is_empty() && queue.users.is_empty());
    }
}
