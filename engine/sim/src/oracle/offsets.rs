//! What must hold of committed offsets. Every commit carries its number as metadata, so that whoever reads
//! an offset knows which commit it is of. A commit that was acknowledged, or that anybody has read, is
//! followed only by later ones: by those sent after it was known, and by those of later generations. One
//! that was refused for its member or generation is never read.

use std::collections::{BTreeMap, BTreeSet};

use highwater_client::calls::CommittedOffset;
use highwater_client::group::TopicPartition;

/// A partition of a topic, as a group has it.
type Place = (String, TopicPartition);

/// What is known of a commit in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// It may be there, or come to be.
    Open,
    /// It is there, or a later one. Known since this moment.
    Stored(u64),
    /// It never is.
    Refused,
}

#[derive(Clone, Debug)]
struct Commit {
    offset: i64,
    /// Negative for a client that is no member.
    generation: i32,
    sent_at: u64,
    state: State,
}

impl Commit {
    /// Whether the other one can only have been stored after this one.
    fn is_before(&self, later: &Commit) -> bool {
        let is_known = matches!(self.state, State::Stored(at) if at < later.sent_at);
        is_known || self.generation < later.generation
    }
}

/// What somebody who reads offsets has to find: by partition, commits that he sees or later ones.
pub type Expected = BTreeMap<TopicPartition, Vec<u64>>;

/// See the module.
#[derive(Debug, Default)]
pub struct Offsets {
    commits: BTreeMap<(u64, Place), Commit>,
    /// Stored commits that no other stored one is known to follow.
    latest: BTreeMap<Place, Vec<u64>>,
    next: u64,
    /// Counts what clients send and learn.
    moment: u64,
}

impl Offsets {
    /// A client commits these offsets: the number of the commit.
    pub fn sent(
        &mut self,
        group: &str,
        generation: i32,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> u64 {
        self.next += 1;
        self.moment += 1;
        for (at, offset) in offsets {
            let commit = Commit {
                offset: *offset,
                generation,
                sent_at: self.moment,
                state: State::Open,
            };
            let place = (group.to_owned(), at.clone());
            self.commits.insert((self.next, place), commit);
        }
        self.next
    }

    /// A commit was acknowledged, or seen.
    pub fn stored(&mut self, group: &str, at: &TopicPartition, number: u64) {
        let place = (group.to_owned(), at.clone());
        let commit = self.commits.get_mut(&(number, place.clone()));
        let commit = commit.expect("what is stored was sent");
        assert_ne!(
            commit.state,
            State::Refused,
            "commit {number} of group {group} was refused, and is there for {at}"
        );
        if commit.state == State::Open {
            self.moment += 1;
            commit.state = State::Stored(self.moment);
        }
        let commit = commit.clone();
        let latest = self.latest.entry(place.clone()).or_default();
        let is_old = |known: &u64| {
            let known = &self.commits[&(*known, place.clone())];
            known.is_before(&commit)
        };
        latest.retain(|known| *known != number && !is_old(known));
        latest.push(number);
    }

    /// A commit was refused because its member or its generation does not count.
    pub fn refused(&mut self, group: &str, at: &TopicPartition, number: u64) {
        let commit = self
            .commits
            .get_mut(&(number, (group.to_owned(), at.clone())));
        let commit = commit.expect("what is refused was sent");
        assert_eq!(
            commit.state,
            State::Open,
            "commit {number} of group {group} is there for {at}, and refused"
        );
        commit.state = State::Refused;
    }

    /// The groups that are known to have committed.
    #[must_use]
    pub fn groups(&self) -> BTreeSet<String> {
        self.latest.keys().map(|(group, _)| group.clone()).collect()
    }

    /// What somebody finds who asks now.
    #[must_use]
    pub fn expected(&self, group: &str) -> Expected {
        let latest = self.latest.iter().filter(|((of, _), _)| of == group);
        let latest = latest.map(|((_, at), numbers)| (at.clone(), numbers.clone()));
        latest.collect()
    }

    /// Somebody who was to find `expected` has read these offsets.
    ///
    /// # Panics
    /// When an offset is older, was refused, or is missing.
    pub fn read(
        &mut self,
        group: &str,
        expected: &Expected,
        found: &BTreeMap<TopicPartition, CommittedOffset>,
    ) {
        for at in expected.keys() {
            let is_there = found.contains_key(at);
            assert!(is_there, "group {group} has committed {at}, which is gone");
        }
        for (at, committed) in found {
            let number = number_of(committed);
            let place = (group.to_owned(), at.clone());
            let commit = self.commits.get(&(number, place.clone()));
            let commit = commit.expect("what is read was committed");
            assert_eq!(commit.offset, committed.offset, "offset of {at}");
            for known in expected.get(at).into_iter().flatten() {
                let known_commit = &self.commits[&(*known, place.clone())];
                assert!(
                    number == *known || !commit.is_before(known_commit),
                    "group {group} goes back from commit {known} ({known_commit:?}) to {number} \
                     ({commit:?}) for {at}"
                );
            }
            self.stored(group, at, number);
        }
    }
}

/// The metadata of a commit: its number, and blanks up to so many bytes.
#[must_use]
pub fn metadata_of(number: u64, bytes: usize) -> String {
    format!("{number:<bytes$}")
}

fn number_of(committed: &CommittedOffset) -> u64 {
    let metadata = committed.metadata.as_deref().unwrap_or_default();
    let number = metadata.trim_end().parse();
    number.expect("every commit carries its number")
}
