//! The clients of the profile `endurance`. They outlive recovery commands, so they treat every error as a
//! supervised application does: they connect again and start over.

pub mod audit;
pub mod load;
pub mod operator;
pub mod writer;

use std::cell::RefMut;
use std::time::Duration;

use highwater_base::prng::Prng;
use highwater_client::ClientError;
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;

use super::{bootstrap_from, make_topic, patiently, settings};
use crate::client::new_topic;
use crate::lan::Lan;
use crate::oracle::endurance::{Address, Promises};
use crate::scene::Shared;

/// Plain records, with retention by size.
pub const EVENTS: Address = ("events", 0);
/// Compacted, with a fixed set of keys.
pub const STATE: Address = ("state", 0);
/// Transactional, and never deleted.
pub const ORDERS: Address = ("orders", 0);
/// Transactional and compacted. Its steady load is aborted.
pub const BALANCES: Address = ("balances", 0);
pub const OFFSETS: Address = ("__consumer_offsets", 0);
pub const TRANSACTIONS: Address = (super::transactional::STATE_TOPIC, 0);
pub const USER_PARTITIONS: [Address; 4] = [EVENTS, STATE, ORDERS, BALANCES];

/// The value of a record of the steady load.
pub const RECORD_BYTES: u64 = 12_000;
/// `retention.bytes` of [`EVENTS`].
pub const RETENTION_BYTES: u64 = 4 * RECORD_BYTES;
const BACKOFF: Duration = Duration::from_millis(100);

/// The connections of one application.
pub struct Session {
    pub scene: Shared,
    pub prng: Prng,
    client: Option<Client<Lan>>,
}

impl Session {
    pub fn new(scene: Shared, prng: Prng) -> Session {
        Session {
            scene,
            prng,
            client: None,
        }
    }

    fn promises(&self) -> RefMut<'_, Promises> {
        RefMut::map(self.scene.borrow_mut(), |scene| &mut scene.oracle.promises)
    }

    async fn client(&mut self) -> Client<Lan> {
        if let Some(client) = &self.client {
            return client.clone();
        }
        let bootstrap = bootstrap_from(&self.scene, self.prng.below(60) as usize);
        let mut settings = settings();
        settings.connect_timeout_ms = 200;
        settings.request_timeout_ms = 2_000;
        settings.call_timeout_ms = 2_000;
        let client = patiently("connecting", async || {
            Client::connect(&bootstrap, settings.clone()).await
        })
        .await;
        self.client.insert(client).clone()
    }

    /// Runs an action once. After an error the next one gets new connections and new metadata.
    pub async fn attempt<T>(
        &mut self,
        action: impl AsyncFnOnce(&mut Session) -> Result<T, ClientError>,
    ) -> Option<T> {
        let error = match action(self).await {
            Ok(result) => return Some(result),
            Err(error) => error,
        };
        self.scene
            .borrow()
            .note(|| format!("a client gets: {error}"));
        self.client = None;
        Lan::sleep(BACKOFF).await;
        None
    }

    /// Repeats an action until it succeeds. The world limits how long that may take.
    pub async fn insist<T>(
        &mut self,
        mut action: impl AsyncFnMut(&mut Session) -> Result<T, ClientError>,
    ) -> T {
        loop {
            if let Some(result) = self.attempt(&mut action).await {
                return result;
            }
        }
    }

    pub async fn create_topics(&mut self) {
        let retention_bytes = RETENTION_BYTES.to_string();
        let rolls = ("segment.ms", "500");
        let compacted = [
            rolls,
            ("cleanup.policy", "compact"),
            ("max.compaction.lag.ms", "1000"),
        ];
        let topics: [(Address, &[(&str, &str)]); 4] = [
            (EVENTS, &[rolls, ("retention.bytes", &retention_bytes)]),
            (STATE, &compacted),
            (ORDERS, &[]),
            (BALANCES, &compacted),
        ];
        let client = self.client().await;
        for ((name, _), settings) in topics {
            let mut create = new_topic(&self.scene.borrow(), name, 1);
            create.configs.extend(
                settings
                    .iter()
                    .map(|&(key, value)| (key.to_owned(), value.to_owned())),
            );
            make_topic(&self.scene, &client, &create).await;
        }
    }
}
