//! Incremental fetch sessions (KIP-227), kept with the connection they were made on.
//!
//! A client sends what changed, the broker remembers the rest and answers only what is new. A
//! session ends with its connection: a client that comes back on another one gets
//! FETCH_SESSION_ID_NOT_FOUND and starts a new one, as the protocol allows at any time.

use std::sync::Arc;

use highwater_base::account::{Account, Accounts, Charge, Need, Resource};
use highwater_base::limits::FETCH_SESSION_PARTITIONS_MAX;
use highwater_base::{ErrorCode, TopicId};
use highwater_meta::image::LookupMap;

use super::pending::Ends;

/// A partition as the client names it: one of id and name is empty.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PartitionName {
    pub partition: i32,
    pub topic_id: TopicId,
    pub topic: Arc<str>,
}

impl PartitionName {
    /// The names of a known topic share their memory, which saves comparing their bytes.
    #[inline]
    #[must_use]
    pub fn has_topic_of(&self, other: &PartitionName) -> bool {
        self.topic_id == other.topic_id
            && (Arc::ptr_eq(&self.topic, &other.topic) || self.topic == other.topic)
    }
}

/// From where, and how much, a client wants to read of a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    pub offset: i64,
    pub leader_epoch: i32,
    pub last_fetched_epoch: i32,
    pub bytes_max: i32,
}

impl Position {
    /// Bytes wanted of the partition, at most.
    #[must_use]
    pub fn bytes_max(&self) -> usize {
        usize::try_from(self.bytes_max).unwrap_or(0)
    }
}

/// One partition a client fetches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchTarget {
    pub name: PartitionName,
    pub position: Position,
    /// Where the session keeps the partition, so that it is found without a search. It may have
    /// moved since.
    pub session_place: u32,
    /// Where the subscription keeps it.
    pub place: u32,
}

#[cfg(test)]
impl FetchTarget {
    pub(crate) fn example(topic: &str, partition: i32, offset: i64) -> FetchTarget {
        FetchTarget {
            name: PartitionName {
                partition,
                topic_id: TopicId::ZERO,
                topic: Arc::from(topic),
            },
            position: Position {
                offset,
                leader_epoch: -1,
                last_fetched_epoch: -1,
                bytes_max: 1 << 20,
            },
            session_place: 0,
            place: 0,
        }
    }
}

#[derive(Clone, Debug)]
struct SessionPartition {
    target: FetchTarget,
    /// What the client was told last.
    reported: Ends,
}

/// Names the state of a session between two requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Revision {
    pub id: i32,
    pub next_epoch: i32,
}

/// The partitions a client fetches, and the offsets of each that it knows.
#[derive(Debug)]
pub struct FetchSession {
    _charge: Charge,
    /// For the most partitions that it has had, because its tables do not shrink.
    partitions_charge: Charge,
    id: i32,
    next_epoch: i32,
    partitions: Vec<SessionPartition>,
    places: LookupMap<PartitionName, u32>,
}

/// What a request's session fields mean.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionRequest {
    /// Full fetch, no session wanted, an existing one ends (epoch -1).
    Sessionless,
    /// Full fetch that opens a session (epoch 0).
    Open,
    /// Continue session `id` at `epoch`.
    Continue { id: i32, epoch: i32 },
}

impl SessionRequest {
    /// Sorts the two fields of a request.
    #[must_use]
    pub fn of(id: i32, epoch: i32) -> SessionRequest {
        match epoch {
            -1 => SessionRequest::Sessionless,
            0 => SessionRequest::Open,
            epoch => SessionRequest::Continue { id, epoch },
        }
    }
}

impl FetchSession {
    /// Opens a session over the targets of a full fetch, which learn their places; `None` when there
    /// are too many.
    #[must_use]
    pub fn open(account: &Account, id: i32, targets: &mut [FetchTarget]) -> Option<FetchSession> {
        if targets.len() > FETCH_SESSION_PARTITIONS_MAX {
            return None;
        }
        let mut session = FetchSession {
            _charge: account.charge(Resource::FetchSessions, 1),
            partitions_charge: account.charge(Resource::FetchSessionPartitions, 0),
            id,
            next_epoch: 1,
            partitions: Vec::with_capacity(targets.len()),
            places: LookupMap::default(),
        };
        for target in targets {
            session.put(target);
        }
        Some(session)
    }

    /// The session's id, as the client names it.
    #[must_use]
    pub fn id(&self) -> i32 {
        self.id
    }

    #[must_use]
    pub fn revision(&self) -> Revision {
        Revision {
            id: self.id,
            next_epoch: self.next_epoch,
        }
    }

    /// How many partitions it holds.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.partitions.len()
    }

    /// Charges the partitions that were added. False if the party has no room for them.
    #[inline]
    pub fn charge_growth(&mut self, accounts: &Accounts, partitions_max: usize) -> bool {
        let charge = &mut self.partitions_charge;
        if self.partitions.len() <= charge.amount() {
            return true;
        }

        let (resource, added) = (
            Resource::FetchSessionPartitions,
            self.partitions.len() - charge.amount(),
        );
        let (held, used) = (charge.account().held(resource), accounts.used(resource));
        let has_room = Need::New.is_admitted(held + added, used + added, partitions_max);
        if has_room {
            charge.add(added);
        }
        has_room
    }

    /// Accepts the next request of the session.
    ///
    /// # Errors
    /// FETCH_SESSION_ID_NOT_FOUND or INVALID_FETCH_SESSION_EPOCH.
    pub fn advance(&mut self, id: i32, epoch: i32) -> Result<(), ErrorCode> {
        if id != self.id {
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        if epoch != self.next_epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        self.next_epoch = if self.next_epoch == i32::MAX {
            1
        } else {
            self.next_epoch + 1
        };
        Ok(())
    }

    /// Adds a partition or renews what is wanted of it.
    ///
    /// # Errors
    /// INVALID_REQUEST beyond the bound on partitions.
    pub fn update(&mut self, target: &mut FetchTarget) -> Result<(), ErrorCode> {
        let is_full = self.partitions.len() >= FETCH_SESSION_PARTITIONS_MAX;
        if is_full && !self.places.contains_key(&target.name) {
            return Err(ErrorCode::InvalidRequest);
        }
        self.put(target);
        Ok(())
    }

    fn put(&mut self, target: &mut FetchTarget) {
        if let Some(place) = self.places.get(&target.name) {
            target.session_place = *place;
            self.partitions[*place as usize].target.position = target.position;
            return;
        }
        target.session_place = self.partitions.len() as u32;
        self.places
            .insert(target.name.clone(), target.session_place);
        self.partitions.push(SessionPartition {
            target: target.clone(),
            reported: Ends::UNKNOWN,
        });
    }

    /// Removes a partition that is no longer wanted. The last one takes its place.
    pub fn forget(&mut self, name: &PartitionName) {
        let Some(place) = self.places.remove(name) else {
            return;
        };
        self.partitions.swap_remove(place as usize);
        if let Some(moved) = self.partitions.get_mut(place as usize) {
            moved.target.session_place = place;
            self.places.insert(moved.target.name.clone(), place);
        }
    }

    /// All targets, starting a little further on with each request, so that a small `max_bytes` starves
    /// none.
    pub fn targets(&self) -> impl Iterator<Item = &FetchTarget> {
        let start = self.next_epoch as usize % self.partitions.len().max(1);
        let (before, after) = self.partitions.split_at(start);
        after
            .iter()
            .chain(before)
            .map(|partition| &partition.target)
    }

    /// Whether an answer without records about this partition has anything new for the client, which
    /// knows these offsets from then on.
    pub fn report(&mut self, target: &FetchTarget, ends: Ends) -> bool {
        let mut place = target.session_place as usize;
        let hit = self.partitions.get(place);
        if hit.is_none_or(|known| known.target.name != target.name) {
            // A later request of the client has changed the session.
            match self.places.get(&target.name) {
                Some(moved) => place = *moved as usize,
                None => return true,
            }
        }
        std::mem::replace(&mut self.partitions[place].reported, ends) != ends
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::account::Party;

    use super::*;

    fn account() -> Account {
        Accounts::of_one_core().of(Party::Peers)
    }

    fn target(topic: &str, partition: i32, offset: i64) -> FetchTarget {
        FetchTarget::example(topic, partition, offset)
    }

    fn upto(end: i64) -> Ends {
        Ends {
            high_watermark: end,
            last_stable: end,
            log_start: 0,
        }
    }

    #[test]
    fn a_session_advances_by_one_and_only_under_its_id() {
        let mut session =
            FetchSession::open(&account(), 7, &mut [target("a", 0, 0)]).expect("small");
        assert_eq!(
            session.advance(8, 1),
            Err(ErrorCode::FetchSessionIdNotFound)
        );
        assert_eq!(
            session.advance(7, 2),
            Err(ErrorCode::InvalidFetchSessionEpoch)
        );
        assert_eq!(session.advance(7, 1), Ok(()));
        assert_eq!(session.advance(7, 2), Ok(()));
    }

    #[test]
    fn only_news_is_reported() {
        let mut session =
            FetchSession::open(&account(), 7, &mut [target("a", 0, 0)]).expect("small");
        assert!(session.report(&target("a", 0, 0), upto(5)));
        assert!(!session.report(&target("a", 0, 0), upto(5)));
        assert!(session.report(&target("a", 0, 0), upto(6)));
    }

    #[test]
    fn partitions_are_updated_forgotten_and_rotated() {
        let mut targets = [target("a", 0, 0), target("a", 1, 0), target("b", 0, 0)];
        let mut session = FetchSession::open(&account(), 7, &mut targets).expect("small");
        session.update(&mut target("a", 1, 50)).expect("known");
        session.forget(&target("a", 0, 0).name);
        let first: Vec<i64> = session
            .targets()
            .map(|target| target.position.offset)
            .collect();
        session.advance(7, 1).expect("next");
        let second: Vec<i64> = session
            .targets()
            .map(|target| target.position.offset)
            .collect();
        assert_eq!((first, second), (vec![50, 0], vec![0, 50]));
    }

    #[test]
    fn what_was_reported_is_remembered_of_the_right_partition_after_changes() {
        let mut targets: Vec<FetchTarget> = (0..4).map(|at| target("a", at, 0)).collect();
        targets.push(target("a", 2, 7));
        let mut session = FetchSession::open(&account(), 7, &mut targets).expect("small");
        let places: Vec<u32> = targets.iter().map(|target| target.session_place).collect();
        assert_eq!(places, [0, 1, 2, 3, 2], "named twice, kept once");
        assert!(session.report(&targets[3], upto(5)));
        session.forget(&target("a", 1, 0).name);
        assert!(
            !session.report(&targets[3], upto(5)),
            "found at its new place"
        );
        assert!(
            session.report(&targets[1], upto(5)),
            "forgotten: always news"
        );
        session.update(&mut target("a", 1, 9)).expect("new again");
        let listed: Vec<FetchTarget> = session.targets().cloned().collect();
        let places: Vec<u32> = listed.iter().map(|target| target.session_place).collect();
        assert_eq!(places, [1, 2, 3, 0]);
        let offsets: Vec<i64> = listed.iter().map(|target| target.position.offset).collect();
        assert_eq!(offsets, [0, 7, 9, 0]);
        assert!(!session.report(&listed[0], upto(5)));
    }

    #[test]
    fn the_largest_session_is_changed_without_searching() {
        let all = FETCH_SESSION_PARTITIONS_MAX as i32;
        let named = |partition| target("a", partition, 0);
        let mut targets: Vec<FetchTarget> = (0..all).map(named).collect();
        let mut session = FetchSession::open(&account(), 7, &mut targets).expect("just allowed");
        for partition in (0..all).rev() {
            session.update(&mut named(partition)).expect("known");
            assert!(session.report(&targets[partition as usize], upto(1)));
        }
        assert_eq!(
            session.update(&mut named(all)),
            Err(ErrorCode::InvalidRequest)
        );
        for partition in 0..all {
            session.forget(&target("a", partition, 0).name);
        }
        assert_eq!(session.targets().count(), 0);
    }
}
