//! The load that continues through faults, moves and recoveries.

use std::time::Duration;

use highwater_client::calls::DeleteGroup;
use highwater_client::driver::Runtime;
use highwater_client::{ErrorCode, Outcome};

use super::writer::{Producer, SMALL_BYTES, Transactor, offset_commit};
use super::{BALANCES, ORDERS, RECORD_BYTES, STATE, Session};
use crate::lan::Lan;
use crate::oracle::endurance::Address;
use crate::programs::is_busy;
use crate::shape::pick;

/// The mean pause between two records of a stream.
const PAUSE_MS: u64 = 150;
/// A stream writes less than this.
pub const BYTES_PER_SECOND: u64 = RECORD_BYTES * 1_000 / PAUSE_MS;
/// The names of short-lived groups and transactional ids are this long, so that few reach a limit.
pub const NAME_BYTES: usize = 800;

impl Session {
    /// Pauses for about so long. Returns whether the load continues.
    async fn rests(&mut self, ms: u64) -> bool {
        Lan::sleep(Duration::from_micros(
            500 * ms + self.prng.below(1_000 * ms),
        ))
        .await;
        is_busy(&self.scene)
    }

    pub fn any_outcome(&mut self) -> Outcome {
        pick(&mut self.prng, &[Outcome::Commit, Outcome::Abort])
    }

    /// Writes each key of [`STATE`] once.
    pub async fn fill_state(&mut self, keys: u64) {
        self.insist(async |session| {
            let mut producer = Producer::start(session).await?;
            for key in 0..keys {
                producer
                    .send(session, STATE, Some(key), RECORD_BYTES)
                    .await?;
            }
            Ok(())
        })
        .await;
    }

    /// Writes records with so many keys, through one producer that no memory limit delays. Without a
    /// number of keys, each record has a new key and a new producer.
    pub async fn stream(&mut self, address: Address, keys: Option<u64>) {
        self.insist(async |session| {
            let mut producer = Producer::start(session).await?;
            while session.rests(PAUSE_MS).await {
                let key = keys.map(|keys| session.prng.below(keys));
                producer.send(session, address, key, RECORD_BYTES).await?;
                if keys.is_none() {
                    producer = Producer::start(session).await?;
                    session.scene.borrow_mut().counts.abandoned_producers += 1;
                }
            }
            Ok(())
        })
        .await;
    }

    /// An application that aborts every transaction.
    pub async fn crash_loop(&mut self) {
        self.insist(async |session| {
            let mut producer = Transactor::start(session, "crash-loop").await?;
            while session.rests(3 * PAUSE_MS).await {
                producer.send(session, BALANCES, 3 * RECORD_BYTES).await?;
                producer.end(session, Outcome::Abort).await?;
            }
            Ok(())
        })
        .await;
    }

    /// Takes a new transactional id for each transaction, as Flink does.
    pub async fn churn_transactional_ids(&mut self) {
        while self.rests(PAUSE_MS).await {
            let id = format!("{:-<NAME_BYTES$}", self.promises().begin_write());
            self.attempt(async |session| {
                let mut producer = Transactor::start(session, &id).await?;
                producer.send(session, ORDERS, SMALL_BYTES).await?;
                session.rests(PAUSE_MS / 2).await;
                let outcome = session.any_outcome();
                producer.end(session, outcome).await?;
                session.promises().transactional_ids.remove(&id);
                session.scene.borrow_mut().counts.abandoned_ids += 1;
                Ok(())
            })
            .await;
        }
    }

    /// Commits an offset for one new group after another, and deletes most of them.
    pub async fn churn_groups(&mut self) {
        while self.rests(3 * PAUSE_MS).await {
            let group = format!("{:-<NAME_BYTES$}", self.promises().begin_write());
            self.promises().groups.insert(group.clone());
            self.attempt(async |session| {
                let client = session.client().await;
                let results = client
                    .call_coordinator(&group, &offset_commit(&group, 0))
                    .await?;
                results.into_values().collect::<Result<(), _>>()?;
                if session.prng.chance(1, 8) {
                    return Ok(());
                }
                match client
                    .call_coordinator(
                        &group,
                        &DeleteGroup {
                            group: group.clone(),
                        },
                    )
                    .await
                {
                    Err(error) if error.code() != Some(ErrorCode::GroupIdNotFound) => {
                        return Err(error);
                    }
                    Ok(()) | Err(_) => session.promises().groups.remove(&group),
                };
                session.scene.borrow_mut().counts.deleted_groups += 1;
                Ok(())
            })
            .await;
        }
    }
}
