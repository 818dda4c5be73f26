//! Commits and what is read of them, at the coordinator of each group. Offsets may be requested after a
//! commit that has no response yet: on the same connection they are those of the commit.

use std::collections::BTreeMap;

use highwater_base::ErrorCode;
use highwater_client::ClientError;
use highwater_client::calls::{Call, CommittedOffset, OffsetCommit, OffsetFetch};
use highwater_client::connection::Response;
use highwater_client::group::TopicPartition;

use super::line::{Line, is_fence, may_pass};
use crate::oracle::offsets::{Expected, metadata_of};
use crate::scene::Scene;

#[derive(Debug)]
enum Waiting {
    Commit {
        number: u64,
        call: OffsetCommit,
        /// The group had gone on before it was sent.
        is_fenced: bool,
    },
    Offsets {
        call: OffsetFetch,
        expected: Expected,
        /// Behind a commit that was not answered when it was sent.
        is_behind: bool,
    },
}

/// What an answer was about.
#[derive(Debug)]
pub enum Answered {
    Commit {
        generation: i32,
        result: Result<(), ClientError>,
    },
    /// `None` when the broker refused for a while.
    Offsets(Option<BTreeMap<TopicPartition, CommittedOffset>>),
}

impl Answered {
    pub fn is_success(&self) -> bool {
        matches!(
            self,
            Answered::Commit { result: Ok(()), .. } | Answered::Offsets(Some(_))
        )
    }
}

/// See the module.
#[derive(Debug)]
pub struct OffsetRequests {
    /// By tag, with the broker.
    waiting: BTreeMap<u64, (i32, Waiting)>,
    metadata_bytes: usize,
}

impl OffsetRequests {
    /// Commits will carry at least so many bytes of metadata.
    #[must_use]
    pub fn new(metadata_bytes: usize) -> OffsetRequests {
        OffsetRequests {
            waiting: BTreeMap::new(),
            metadata_bytes,
        }
    }

    /// Whether nothing waits for an answer.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Commits offsets in the name of whoever is in `call`.
    pub fn commit(
        &mut self,
        scene: &mut Scene,
        line: &mut Line,
        broker: i32,
        mut call: OffsetCommit,
    ) {
        let offsets = call.offsets.iter().map(|(at, it)| (at.clone(), it.offset));
        let oracle = &mut scene.oracle;
        let is_fenced = call.generation >= 0 && oracle.groups.is_over(&call.group, call.generation);
        let number = oracle
            .offsets
            .sent(&call.group, call.generation, &offsets.collect());
        for committed in call.offsets.values_mut() {
            committed.metadata = Some(metadata_of(number, self.metadata_bytes));
        }
        let tag = line.call(scene.now, broker, &call);
        let waiting = Waiting::Commit {
            number,
            call,
            is_fenced,
        };
        self.waiting.insert(tag, (broker, waiting));
    }

    /// Asks for all offsets of a group.
    pub fn fetch(&mut self, scene: &Scene, line: &mut Line, broker: i32, group: &str) {
        let call = OffsetFetch {
            group: group.to_owned(),
            partitions: None,
            require_stable: true,
        };
        let is_commit =
            |it: &(i32, Waiting)| it.0 == broker && matches!(it.1, Waiting::Commit { .. });
        let tag = line.call(scene.now, broker, &call);
        let waiting = Waiting::Offsets {
            expected: scene.oracle.offsets.expected(group),
            is_behind: self.waiting.values().any(is_commit),
            call,
        };
        self.waiting.insert(tag, (broker, waiting));
    }

    /// Takes an answer, if it is one to a request made here.
    pub fn answer(&mut self, scene: &mut Scene, response: &Response) -> Option<Answered> {
        let (broker, waiting) = self.waiting.remove(&response.tag)?;
        match waiting {
            Waiting::Commit {
                number,
                call,
                is_fenced,
            } => {
                let generation = call.generation;
                let answer = call.decode(response.version, &response.body);
                let result = self.committed(scene, (broker, number), &call, may_pass(answer));
                if is_fenced {
                    assert!(
                        result.is_err(),
                        "a member commits in a generation that is over"
                    );
                    scene.counts.fenced_commits += 1;
                }
                Some(Answered::Commit { generation, result })
            }
            Waiting::Offsets {
                call,
                expected,
                is_behind,
            } => {
                let found = may_pass(call.decode(response.version, &response.body));
                let code = found.as_ref().err().and_then(ClientError::code);
                assert_ne!(
                    code,
                    Some(ErrorCode::KafkaStorageError),
                    "offsets are reported as lost, although an intact replica has them"
                );
                let found = found.ok();
                if let Some(found) = &found {
                    scene.oracle.offsets.read(&call.group, &expected, found);
                    scene.counts.offsets_read += 1;
                    scene.counts.ordered_answers += u64::from(is_behind);
                }
                Some(Answered::Offsets(found))
            }
        }
    }

    fn committed(
        &mut self,
        scene: &mut Scene,
        (broker, number): (i32, u64),
        call: &OffsetCommit,
        answer: Result<BTreeMap<TopicPartition, Result<(), ClientError>>, ClientError>,
    ) -> Result<(), ClientError> {
        let oracle = &mut scene.oracle.offsets;
        let results = match answer {
            Ok(results) => results,
            Err(error) => {
                for at in call.offsets.keys().filter(|_| is_fence(&error)) {
                    oracle.refused(&call.group, at, number);
                }
                return Err(error);
            }
        };
        for at in results.iter().filter(|it| it.1.is_ok()).map(|it| it.0) {
            oracle.stored(&call.group, at, number);
            // Whoever asked behind the commit sees it.
            for (_, waiting) in self.waiting.values_mut().filter(|it| it.0 == broker) {
                if let Waiting::Offsets {
                    call: of, expected, ..
                } = waiting
                    && of.group == call.group
                {
                    expected.entry(at.clone()).or_default().push(number);
                }
            }
        }
        results.into_values().collect()
    }

    /// A request will not be answered; whether it was one made here.
    pub fn lose(&mut self, tag: u64) -> bool {
        self.waiting.remove(&tag).is_some()
    }
}
