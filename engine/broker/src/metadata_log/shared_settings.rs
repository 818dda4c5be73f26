//! Puts the settings in force into the store and the group coordinator. In a cluster, core 0 also
//! publishes this node's shared settings and logs where they differ from those of other nodes
//! ([`highwater_meta::config::shared`]).

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, Now};
use highwater_meta::config::shared::Difference;
use highwater_meta::{ChangeOutcome, Topic};
use highwater_port::Outbox;

use super::changes::PendingChange;
use crate::cluster::Member;
use crate::message::Message;
use crate::shard::Shard;

/// Core 0's state for shared settings.
#[derive(Debug, Default)]
pub(super) struct Sharing {
    /// The publication in flight: when it was requested, and at which version of the image.
    requested: Option<(u64, u64)>,
    logged: Vec<Difference>,
}

impl Shard {
    /// At startup. Recovery configured the logs from records that may never be committed.
    pub(crate) fn load_settings(&mut self) {
        let core = &mut self.core;
        core.image.configure_node(&core.node.config);
        for topic in core.image.topics_by_name().filter(|_| !mutant("B48")) {
            let entry = core.table.by_id(topic.id);
            for (_, log) in entry.iter().flat_map(|entry| entry.local_logs()) {
                core.store.set_config(log, topic.config.log_config());
            }
        }
        self.apply_expirations();
    }

    /// The defaults have changed.
    pub(super) fn reconfigure_broker(&mut self, now: Now, out: &mut Outbox<Message>) {
        let topics: Vec<Topic> = self.core.image.topics_by_name().cloned().collect();
        for topic in &topics {
            self.core.table.put(&self.core.image, topic, &[]);
            self.reconfigure_partitions(now, topic, out);
        }
        self.apply_expirations();
        self.core.request_scrub();
    }

    fn apply_expirations(&mut self) {
        let shared = self.core.image.shared();
        let store = &mut self.core.store;
        store.set_producer_id_expiration_ms(shared.producer_id_expiration_ms());
        self.groups
            .configure(|config| config.offsets_retention_ms = shared.offsets_retention_ms());
    }

    /// Runs after each batch of metadata, so a failed publication is repeated under the next controller.
    pub(super) fn share_settings(&mut self, now: Now, out: &mut Outbox<Message>) {
        let has_joined = self.member.as_ref().is_some_and(Member::has_joined);
        let Some(leader) = self.leader.as_mut().filter(|_| has_joined) else {
            return;
        };
        let (image, sharing) = (&self.core.image, &mut leader.sharing);
        if sharing.logged != image.shared().differences() {
            sharing.logged = image.shared().differences().to_vec();
            log_differences(&sharing.logged);
        }
        if sharing.requested.is_some() {
            return;
        }
        let voters = leader.controller.metadata_voters();
        if let Some(change) = image.shared().publication(image.dynamic(), voters) {
            sharing.requested = Some((now.monotonic_ns, image.version()));
            self.request_change(now, PendingChange::Publication, change, out);
        }
    }

    /// A publication is repeated at once only if that can help: the metadata has changed meanwhile, or
    /// no controller responded. A controller of an earlier release rejects it every time.
    pub(super) fn publication_done(
        &mut self,
        now: Now,
        outcome: &ChangeOutcome,
        out: &mut Outbox<Message>,
    ) {
        let requested = self.leader().sharing.requested.take();
        let (at_ns, version) = requested.expect("one publication was in flight");
        let error = outcome.iter().find_map(|result| result.as_ref().err());
        if let Some(error) = error {
            tracing::debug!(
                error.message,
                "this node's shared settings are not published yet"
            );
        }
        let timed_out = error.is_some_and(|error| error.code == ErrorCode::RequestTimedOut);
        if self.core.image.version() != version || timed_out && now.monotonic_ns > at_ns {
            self.share_settings(now, out);
        }
    }
}

fn log_differences(differences: &[Difference]) {
    if differences.is_empty() {
        tracing::info!("the nodes agree on their shared settings again");
    }
    for difference in differences {
        tracing::warn!(
            %difference,
            "a setting differs between nodes; where one value keeps more data, all nodes use that one. \
             Give all nodes the same value (docs/configuration.md)"
        );
    }
}
