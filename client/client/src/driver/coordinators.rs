//! Sends a request to all coordinators of groups or of transactions, and reports what may be missing.
//!
//! A coordinator is the leader of a partition of an internal topic, and responds for the partitions that it
//! leads at that moment. No broker responds for a partition between two leaders, and none reports an error.
//! So the responses are complete if each partition has the same leader, in the same epoch, before and after
//! the request. Other brokers may be down.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use highwater_base::mutants::mutant;

use super::client::{Client, RETRY_BACKOFF};
use super::runtime::Runtime;
use crate::calls::{Call, ConfirmLeadership, DescribeCluster, FetchMetadata, Target};
use crate::error::{ClientError, ErrorKind};
use crate::metadata::MetadataCache;

/// One kind of coordinator, and how to ask all of that kind.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Coordinators {
    /// The topic whose leaders they are.
    pub topic: &'static str,
    /// How long [`Coordinators::ask`] waits for the election of other coordinators.
    pub election_ms: u64,
    /// Confirms the leaders even if every broker responds, for steps that cannot be undone. It fetches the
    /// metadata of all topics.
    pub is_strict: bool,
}

/// What the coordinators have responded.
#[derive(Debug)]
#[non_exhaustive]
pub struct Responses<T> {
    /// Each response, with the id of its broker.
    pub found: Vec<(i32, T)>,
    /// Why responses may be missing.
    pub gaps: Vec<Gap>,
    /// The leaders had to be confirmed, but the user may not describe the topic. There can then be further
    /// gaps.
    pub is_unverified: bool,
}

/// One reason why responses may be missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Gap {
    /// A broker that may be a coordinator has not responded, or has rejected the request.
    Broker { id: i32, error: ClientError },
    /// So many partitions have no leader. The error is that of the first.
    Leaderless {
        partitions: usize,
        error: ClientError,
    },
    /// A broker did not lead one of its partitions throughout the request.
    Moving(ClientError),
}

impl Gap {
    /// The error that has revealed the gap.
    #[must_use]
    pub fn error(&self) -> &ClientError {
        match self {
            Gap::Broker { error, .. } | Gap::Leaderless { error, .. } | Gap::Moving(error) => error,
        }
    }
}

/// The leaders of the coordinators' topic.
#[derive(Debug, Default)]
struct Leaders {
    /// Empty if the topic is absent, or hidden from this user.
    led: Vec<Led>,
    /// The error of each partition without a leader.
    leaderless: Vec<ClientError>,
    /// The topic is known not to exist, so no broker coordinates anything.
    is_topic_absent: bool,
}

#[derive(Debug)]
struct Led {
    partition: i32,
    leader: i32,
    epoch: i32,
}

impl Leaders {
    fn of(metadata: &MetadataCache, topic: &str) -> Leaders {
        let mut leaders = Leaders::default();
        let partitions = metadata
            .topic(topic)
            .into_iter()
            .flat_map(|it| &it.partitions);
        for partition in partitions.map(|it| it.index) {
            match metadata.leader(topic, partition) {
                Ok((leader, epoch)) => leaders.led.push(Led {
                    partition,
                    leader,
                    epoch,
                }),
                Err(error) => leaders.leaderless.push(error),
            }
        }
        leaders
    }

    fn are_hidden(&self) -> bool {
        self.led.is_empty() && self.leaderless.is_empty() && !self.is_topic_absent
    }

    /// Whether something is missing if this broker does not respond.
    fn need(&self, broker: i32) -> bool {
        self.led.iter().any(|it| it.leader == broker) || self.are_hidden()
    }

    /// The brokers to ask. During an election that is all of them, since any may have won it.
    fn candidates(&self, all: BTreeSet<i32>) -> BTreeSet<i32> {
        if self.led.is_empty() || !self.leaderless.is_empty() {
            return all;
        }
        self.led.iter().map(|it| it.leader).collect()
    }

    fn epochs_at(&self, broker: i32) -> Vec<(i32, i32)> {
        let own = self.led.iter().filter(|it| it.leader == broker);
        own.map(|it| (it.partition, it.epoch)).collect()
    }
}

impl Coordinators {
    /// The coordinators of groups of all kinds.
    pub const GROUPS: Coordinators = Coordinators::of("__consumer_offsets");
    /// The coordinators of transactions.
    pub const TRANSACTIONS: Coordinators = Coordinators::of("__transaction_state");

    const fn of(topic: &'static str) -> Coordinators {
        Coordinators {
            topic,
            election_ms: 5_000,
            is_strict: false,
        }
    }

    /// Sends `call` to every coordinator. While there are gaps it waits for new coordinators, unless
    /// `is_final` says that this cannot help.
    ///
    /// # Errors
    /// No broker responds to the request for metadata.
    pub async fn ask<R: Runtime, C: Call>(
        self,
        client: &Client<R>,
        call: &C,
        is_final: impl Fn(&Responses<C::Answer>) -> bool,
    ) -> Result<Responses<C::Answer>, ClientError> {
        let mut responses = self.ask_once(client, call).await?;

        // The wait begins only now, because a silent node can make the first round take as long.
        let deadline_ns = client.now().plus_ms(self.election_ms);
        while !responses.gaps.is_empty()
            && !is_final(&responses)
            && !client.now().reached(deadline_ns)
        {
            R::sleep(RETRY_BACKOFF).await;
            responses = self.ask_once(client, call).await?;
        }
        Ok(responses)
    }

    /// The same without waiting.
    ///
    /// # Errors
    /// As [`Coordinators::ask`].
    pub async fn ask_once<R: Runtime, C: Call>(
        self,
        client: &Client<R>,
        call: &C,
    ) -> Result<Responses<C::Answer>, ClientError> {
        // A healthy cluster needs no look at the topic, which the audit log would record as denied for
        // most users.
        if !self.is_strict {
            client.refresh(Some(Vec::new())).await?;
            if let Ok(cluster) = client.call(Target::Any, &DescribeCluster).await
                && cluster.brokers.iter().all(|it| !it.fenced)
            {
                let all = cluster.brokers.iter().map(|it| it.id).collect();
                let responses = client.call_each(all, call).await;
                if responses.gaps.is_empty() {
                    return Ok(responses);
                }
            }
        }

        let leaders = self.leaders(client).await?;
        let brokers = leaders.candidates(client.broker_ids());
        let requests = brokers
            .iter()
            .map(|id| self.ask_leader(client, call, *id, &leaders));
        let (outcomes, doubts): (Vec<_>, Vec<_>) = join_all(requests).await.into_iter().unzip();

        let mut responses = Responses::of(brokers, outcomes, |id| leaders.need(id));
        responses.is_unverified = leaders.are_hidden();
        if !mutant("X29") {
            let leaderless = leaders.leaderless.first().map(|error| Gap::Leaderless {
                partitions: leaders.leaderless.len(),
                error: error.clone(),
            });
            let moving = doubts.into_iter().flatten().next().map(Gap::Moving);
            responses.gaps.extend(leaderless.or(moving));
        }
        Ok(responses)
    }

    async fn leaders<R: Runtime>(self, client: &Client<R>) -> Result<Leaders, ClientError> {
        // A strict round looks at the topic even in a healthy cluster. A request that names it would be
        // audited as denied for a user who may not describe it.
        if self.is_strict {
            client.refresh(None).await?;
            return Ok(client.with_metadata(|metadata| Leaders::of(metadata, self.topic)));
        }

        // Only a request that names the topic tells an absent one from a hidden one. The client's cache
        // would keep what an earlier response has said.
        let topics = Some(vec![self.topic.to_owned()]);
        let mut metadata = MetadataCache::default();
        metadata.update(client.call(Target::Any, &FetchMetadata { topics }).await?);
        Ok(Leaders {
            is_topic_absent: metadata.topic(self.topic).is_none()
                && !metadata.is_unheard_of(self.topic),
            ..Leaders::of(&metadata, self.topic)
        })
    }

    /// The broker's response, and why it may not have led its partitions meanwhile.
    async fn ask_leader<R: Runtime, C: Call>(
        self,
        client: &Client<R>,
        call: &C,
        broker: i32,
        leaders: &Leaders,
    ) -> (Result<C::Answer, ClientError>, Option<ClientError>) {
        let target = Target::Broker(broker);
        let leadership = ConfirmLeadership {
            topic: self.topic.to_owned(),
            epochs: leaders.epochs_at(broker),
        };
        if leadership.epochs.is_empty() {
            return (client.call(target, call).await, None);
        }

        // An old Kafka may never accept this request from a client, and must not block a migration.
        let is_doubt = |error: &ClientError| error.kind() == ErrorKind::Retriable;
        let before = match client.call(target, &leadership).await {
            // A silent broker would take the whole timeout twice more.
            Err(error) if is_doubt(&error) => return (Err(error), None),
            confirmed => confirmed.unwrap_or_default(),
        };

        let outcome = client.call(target, call).await;
        if outcome.is_err() {
            return (outcome, before.into_iter().find(is_doubt));
        }

        let after = client.call(target, &leadership).await;
        let after = after.unwrap_or_else(|error| vec![error]);
        (outcome, before.into_iter().chain(after).find(is_doubt))
    }
}

impl<T> Responses<T> {
    /// A broker that is down leaves a gap only if `is_needed`.
    fn of(
        brokers: BTreeSet<i32>,
        outcomes: Vec<Result<T, ClientError>>,
        is_needed: impl Fn(i32) -> bool,
    ) -> Responses<T> {
        let (mut found, mut gaps) = (Vec::new(), Vec::new());
        for (id, outcome) in brokers.into_iter().zip(outcomes) {
            match outcome {
                Ok(response) => found.push((id, response)),
                Err(error) if error.kind() == ErrorKind::Retriable && !is_needed(id) => {}
                Err(error) => gaps.push(Gap::Broker { id, error }),
            }
        }
        Responses {
            found,
            gaps,
            is_unverified: false,
        }
    }

    /// The first error code that a broker has returned for the request. It is among the gaps too.
    #[must_use]
    pub fn rejection(&self) -> Option<&ClientError> {
        self.gaps.iter().find_map(|gap| match gap {
            Gap::Broker { error, .. } if error.code().is_some() => Some(error),
            _ => None,
        })
    }
}

impl<R: Runtime> Client<R> {
    /// Sends `call` to every broker. Unlike [`Coordinators::ask`], it does not notice a coordinator that is
    /// moving.
    ///
    /// # Errors
    /// No broker responds to the request for the list of brokers.
    pub async fn call_all<C: Call>(&self, call: &C) -> Result<Responses<C::Answer>, ClientError> {
        self.refresh(Some(Vec::new())).await?;
        Ok(self.call_each(self.broker_ids(), call).await)
    }

    /// Asks them all at once, because each silent one takes the whole connect timeout.
    async fn call_each<C: Call>(&self, brokers: BTreeSet<i32>, call: &C) -> Responses<C::Answer> {
        let requests = brokers
            .iter()
            .map(|id| self.call(Target::Broker(*id), call));
        let outcomes = join_all(requests).await;
        Responses::of(brokers, outcomes, |_| true)
    }

    fn broker_ids(&self) -> BTreeSet<i32> {
        self.with_metadata(|metadata| metadata.brokers().map(|it| it.id).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leaders(of_partitions: &[i32]) -> Leaders {
        let led = (0..).zip(of_partitions).map(|(partition, &leader)| Led {
            partition,
            leader,
            epoch: 7,
        });
        Leaders {
            led: led.collect(),
            ..Leaders::default()
        }
    }

    /// The gaps if broker 1 responds and broker 2 is down.
    fn gaps(leaders: &Leaders) -> Vec<Gap> {
        let outcomes = vec![Ok(()), Err(ClientError::UnknownBroker { id: 2 })];
        Responses::of([1, 2].into(), outcomes, |id| leaders.need(id)).gaps
    }

    #[test]
    fn a_broker_that_is_down_is_a_gap_only_if_it_may_coordinate() {
        let error = ClientError::UnknownBroker { id: 2 };
        let missing = [Gap::Broker { id: 2, error }];
        let hidden = Leaders::default();
        let absent = Leaders {
            is_topic_absent: true,
            ..Leaders::default()
        };

        assert_eq!(gaps(&leaders(&[1, 2])), missing);
        assert_eq!(gaps(&hidden), missing);
        assert_eq!(gaps(&leaders(&[1, 1])), []);
        assert_eq!(gaps(&absent), []);
    }

    #[test]
    fn all_brokers_are_asked_during_an_election() {
        let mut leaders = leaders(&[2, 2]);
        assert_eq!(leaders.candidates([1, 2, 3].into()), [2].into());
        assert_eq!(leaders.epochs_at(2), [(0, 7), (1, 7)]);

        leaders
            .leaderless
            .push(ClientError::UnknownBroker { id: 3 });
        assert_eq!(leaders.candidates([1, 2, 3].into()), [1, 2, 3].into());
    }
}
