//! Producers that report each acknowledgement to the oracle, and a consumer that compares a topic with it.

use std::collections::BTreeMap;

use highwater_base::prng::Prng;
use highwater_client::calls::{OffsetSpec, ProduceBatch};
use highwater_client::consumer::{ConsumerSettings, Start};
use highwater_client::driver::TransactionSettings;
use highwater_client::driver::any_runtime::{ConsumerHandle, TransactionalProducer};
use highwater_client::{ClientError, Isolation, RecordToSend, TransactionProtocol};
use highwater_wire::records::RecordBatchBuilder;

use super::Site;
use crate::oracle::archive::{EVENTS, LEDGER, Records, STATE, Token};
use crate::programs::{pause, producer_settings};
use crate::shape::pick;

const PAUSE_MS_MAX: u64 = 120;
const TRANSACTION_TIMEOUT_MS: i32 = 300;

impl Site {
    /// Sends plain records until it is cancelled.
    pub async fn produce(self, topic: &str, mut prng: Prng) {
        self.insist::<(), ClientError>(async |client| {
            loop {
                let tokens = Vec::from_iter(
                    (0..=prng.below(3)).map(|_| Token::Plain(self.oracle().unique_number())),
                );
                let mut batch = RecordBatchBuilder::new();
                for token in &tokens {
                    let value = token.value(pick(&mut prng, &[1, 10, 500]));
                    batch.append(client.now().wall_ms, Some(&token.key()), Some(&value), &[]);
                }

                let call = ProduceBatch {
                    topic,
                    partition: 0,
                    batch: &batch.finish(),
                };
                let base_offset = client.call_leader(topic, 0, &call).await?;
                self.scene.borrow().note(|| {
                    format!(
                        "{:?} has {tokens:?} at offset {base_offset} of {topic}",
                        self.machines
                    )
                });
                for (offset, token) in (base_offset..).zip(tokens) {
                    self.oracle()
                        .check_acknowledged(topic, offset, token, self.informed_ns);
                }
                pause(&mut prng, PAUSE_MS_MAX).await;
            }
        })
        .await;
    }

    /// Writes transactions over two topics until it is cancelled, which may leave one open.
    pub async fn transact(self, mut prng: Prng) {
        let mut settings =
            TransactionSettings::new(&format!("job-{}", self.oracle().unique_number()));
        settings.timeout_ms = TRANSACTION_TIMEOUT_MS;
        settings.protocol = Some(pick(
            &mut prng,
            &[TransactionProtocol::V1, TransactionProtocol::V2],
        ));

        self.insist::<(), ClientError>(async |client| {
            let mut producer =
                TransactionalProducer::start(client, settings.clone(), producer_settings(), |_| {})
                    .await?;
            loop {
                let commits = prng.chance(2, 3);
                for topic in [LEDGER, EVENTS] {
                    let number = self.oracle().unique_number();
                    let token = if commits {
                        Token::Committing(number)
                    } else {
                        Token::Aborting(number)
                    };
                    let value = token.value(1);
                    producer
                        .send(
                            topic,
                            &RecordToSend {
                                value: Some(&value),
                                ..RecordToSend::default()
                            },
                        )
                        .await?;
                    pause(&mut prng, PAUSE_MS_MAX / 4).await;
                }

                if commits {
                    producer.commit().await?;
                    self.scene.borrow_mut().counts.committed_transactions += 1;
                } else {
                    producer.abort().await?;
                    self.scene.borrow_mut().counts.aborted_transactions += 1;
                }
                pause(&mut prng, PAUSE_MS_MAX).await;
            }
        })
        .await;
    }

    /// Reads a topic, and returns the last offset of `expected` that it lacks.
    ///
    /// # Panics
    /// When it has another record at such an offset, or shows an aborted one as committed.
    pub async fn last_missing(
        &self,
        topic: &str,
        expected: &Records,
        isolation: Isolation,
    ) -> Option<i64> {
        let is_filtered = isolation == Isolation::ReadCommitted;
        let is_visible = |token: Token| match token {
            Token::Marker(_) => false,
            Token::Committing(_) | Token::Aborting(_) => !is_filtered,
            Token::Plain(_) => true,
        };

        // A consumer gets an error at the gap that an accepted loss has left, and has to seek past it.
        let offsets = Vec::from_iter(expected.keys().copied());
        let mut served = BTreeMap::new();
        for run in offsets.chunk_by(|a, b| a + 1 == *b || topic.ends_with(STATE)) {
            if let Some(&last) = run.iter().rfind(|it| is_visible(expected[it].token)) {
                served.extend(self.read(topic, run[0], last, isolation).await);
            }
        }

        for (offset, token) in &served {
            assert!(
                expected.get(offset).is_none_or(|it| it.token == *token),
                "offset {offset} of {topic} is served as {token:?}, but was uploaded as {:?}",
                expected[offset]
            );
            assert!(
                !(is_filtered && matches!(token, Token::Aborting(_))),
                "the aborted offset {offset} of {topic} is served as committed"
            );
        }

        let is_due = |offset: i64, token: Token| {
            let is_superseded = topic.ends_with(STATE)
                && served
                    .range(offset..)
                    .any(|(_, later)| later.key() == token.key());
            is_visible(token) && !is_superseded
        };
        expected
            .keys()
            .copied()
            .rfind(|offset| !served.contains_key(offset) && is_due(*offset, expected[offset].token))
    }

    /// The records from `first` to at least `last`, as far as the topic has them.
    async fn read(
        &self,
        topic: &str,
        first: i64,
        last: i64,
        isolation: Isolation,
    ) -> BTreeMap<i64, Token> {
        self.insist::<_, ClientError>(async |client| {
            let log_start = client.list_offsets(topic, OffsetSpec::Beginning).await?[&0]
                .clone()?
                .unwrap_or(0);
            if log_start > last {
                return Ok(BTreeMap::new());
            }
            let start = Start::Offset(first.max(log_start));
            let mut settings = ConsumerSettings::default();
            settings.isolation = isolation;
            let consumer = ConsumerHandle::start(client, settings, topic, &[0], start).await?;

            let mut served = BTreeMap::new();
            while served.range(last..).next().is_none()
                && let Some(fetched) = consumer.next_before_end().await?
            {
                for record in fetched.records {
                    served.insert(record.offset, Token::of_value(record.value.as_deref()));
                }
            }
            Ok(served)
        })
        .await
    }
}
