//! Applications move to a copy one by one, while its source expires, purges and perhaps loses records.
//!
//! The invariants: no commit in the copy's cluster is undone, and a switch loses nothing that its account
//! does not name.

use std::collections::BTreeMap;

use highwater_base::prng::Prng;
use highwater_client::calls::{
    CommittedOffset, CreateTopic, DeleteRecords, OffsetCommit, OffsetFetch, ProduceBatch,
};
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_client::group::TopicPartition;
use highwater_meta::mirror::account::{Entry, Subject, Weight};
use highwater_meta::mirror::{Definition, Step};
use highwater_mirror::release::{Switch, fail_over};
use highwater_mirror::{MirrorError, Sites, change, describe};
use highwater_wire::records::RecordBatchBuilder;

use super::{POLL, Site, calm, end_of, insist, promotion, try_read_topic};
use crate::lan::Lan;
use crate::programs::{is_busy, make_topic, patiently, pause};
use crate::scene::Shared;

const MIRROR: &str = "migration";
const ORDERS: &str = "orders";
/// The source gets this topic later. The other cluster may have one of that name already.
const INVOICES: &str = "invoices";
const APPLICATIONS: usize = 3;
/// Some records are twice as old when they are written.
const RETENTION_MS: i64 = 100 * 86_400_000;
/// After this time without faults, the nodes have compared everything.
const SETTLE_POLLS: u32 = 60;
/// Together they take longer than the timeout of a fetch.
const STOP_POLLS: u32 = 80;

/// One group, which reads partition 0 of [`ORDERS`].
#[derive(Clone, Copy, Default)]
struct Application {
    source_offset: Option<i64>,
    /// Its last commit in the copy's cluster, once it has moved.
    local_offset: Option<i64>,
}

pub struct Migration {
    scene: Shared,
    site: Site,
    sites: Sites<Lan>,
    prng: Prng,
    applications: [Application; APPLICATIONS],
    /// When the source acknowledged each write to partition 0, and where that ended.
    writes: Vec<(i64, i64)>,
    has_invoices: bool,
    /// The operator has deleted the copy's records before this offset.
    deleted_before: i64,
    pub is_truncated: bool,
}

fn group(index: usize) -> String {
    format!("application-{index}")
}

fn orders() -> TopicPartition {
    TopicPartition::new(ORDERS, 0)
}

async fn create(scene: &Shared, client: &Client<Lan>, name: &str) {
    let configs = [("retention.ms", RETENTION_MS), ("segment.ms", 100)];
    let create = CreateTopic {
        name: name.into(),
        partitions: 2,
        replication_factor: client.with_metadata(|it| it.brokers().count()).min(3) as i16,
        configs: configs
            .map(|(key, value)| (key.into(), value.to_string()))
            .into(),
    };
    make_topic(scene, client, &create).await;
}

async fn committed(client: &Client<Lan>, index: usize) -> Option<i64> {
    let call = OffsetFetch {
        group: group(index),
        partitions: None,
        require_stable: false,
    };
    let offsets = patiently("fetching offsets", async || {
        client.call_coordinator(&call.group, &call).await
    });
    offsets.await.get(&orders()).map(|it| it.offset)
}

impl Migration {
    pub async fn begin(scene: Shared, [first, second]: [Site; 2], mut prng: Prng) -> Migration {
        let mut sites = second.mirroring(&first, 0).await;
        sites.mirror = Definition {
            name: MIRROR.into(),
            topics: format!("{ORDERS}|{INVOICES}"),
            groups: "application-.*".into(),
            accepted_losses: ORDERS.into(),
            ..sites.mirror
        };
        let mut it = Migration {
            prng: Prng::new(prng.next_u64()),
            scene,
            site: second,
            sites,
            applications: Default::default(),
            writes: Vec::new(),
            has_invoices: false,
            deleted_before: 0,
            is_truncated: false,
        };

        create(&it.scene, &it.sites.source, ORDERS).await;
        it.write(2 * RETENTION_MS).await;
        let define = Step::Define {
            definition: it.sites.mirror.clone(),
            replaces: true,
        };
        insist(&it.scene, &mut prng, async || {
            change(&it.sites.local, MIRROR, define.clone()).await
        })
        .await;
        while describe(&it.sites.local, MIRROR)
            .await
            .map_or(true, |all| all.topics.is_empty())
        {
            Lan::sleep(POLL).await;
        }
        it.work().await;
        it
    }

    async fn write(&mut self, age_ms: i64) {
        let (source, count) = (&self.sites.source, 1 + self.prng.below(5) as i64);
        let mut batch = RecordBatchBuilder::new();
        for _ in 0..count {
            batch.append(
                source.now().wall_ms - age_ms,
                None,
                Some(&self.prng.next_u64().to_be_bytes()),
                &[],
            );
        }

        let call = ProduceBatch {
            topic: ORDERS,
            partition: 0,
            batch: &batch.finish(),
        };
        let first = insist(&self.scene, &mut self.prng, async || {
            source.refresh(None).await?;
            source.call_leader(ORDERS, 0, &call).await
        });
        let end = first.await + count;
        self.writes.push((source.now().wall_ms, end));
    }

    /// An application commits any offset of the cluster in which it runs: it also goes back.
    async fn commit(&mut self, index: usize, is_local: bool) {
        let client = if is_local {
            &self.sites.local
        } else {
            &self.sites.source
        };
        let offset = self.prng.below(end_of(client, ORDERS, 0).await as u64 + 1) as i64;
        let call = OffsetCommit {
            group: group(index),
            generation: -1,
            member_id: String::new(),
            instance_id: None,
            offsets: [(orders(), CommittedOffset::at(offset))].into(),
        };
        patiently::<()>("committing", async || {
            client
                .call_coordinator(&call.group, &call)
                .await?
                .into_values()
                .collect()
        })
        .await;

        let application = &mut self.applications[index];
        match is_local {
            true => application.local_offset = Some(offset),
            false => application.source_offset = Some(offset),
        }
    }

    async fn check_local_commits(&self) {
        for (index, application) in self.applications.iter().enumerate() {
            if let Some(offset) = application.local_offset {
                let found = committed(&self.sites.local, index).await;
                assert_eq!(
                    found,
                    Some(offset),
                    "a local commit of {} is undone",
                    group(index)
                );
            }
        }
    }

    /// Returns the offset that the records are deleted before.
    async fn purge(&mut self, is_local: bool) -> i64 {
        let client = if is_local {
            &self.sites.local
        } else {
            &self.sites.source
        };
        let call = DeleteRecords {
            topic: ORDERS.into(),
            partition: 0,
            before: self.prng.below(end_of(client, ORDERS, 0).await as u64 + 1) as i64,
        };
        insist(&self.scene, &mut self.prng, async || {
            client.call_leader(ORDERS, 0, &call).await
        })
        .await;
        call.before
    }

    async fn add_invoices(&mut self) {
        if self.prng.chance(1, 2) {
            create(&self.scene, &self.sites.local, INVOICES).await;
            // The oracle knows one topic by each name, whichever cluster has it.
            let topics = &mut self.scene.borrow_mut().oracle.topics;
            topics.deletion_begins(INVOICES);
        }
        create(&self.scene, &self.sites.source, INVOICES).await;
        self.has_invoices = true;
    }

    /// Goes on at least as long as the faults.
    async fn work(&mut self) {
        let mut steps = self.prng.below(20);
        while steps > 0 || is_busy(&self.scene) {
            steps = steps.saturating_sub(1);
            let index = self.prng.below(APPLICATIONS as u64) as usize;
            let has_moved = self.applications[index].local_offset.is_some();
            match self.prng.below(20) {
                0..7 => self.write(0).await,
                // A forgotten instance of an application that has moved may still commit at the source.
                7..13 => self.commit(index, false).await,
                13..17 if has_moved || self.prng.chance(1, 2) => self.commit(index, true).await,
                17 => _ = self.purge(false).await,
                18 if self.prng.chance(1, 3) => {
                    self.deleted_before = self.purge(true).await.max(self.deleted_before)
                }
                19 if !self.has_invoices => self.add_invoices().await,
                _ => {}
            }
            pause(&mut self.prng, 150).await;
            self.check_local_commits().await;
        }
    }

    /// Writes records and waits for their copies, after which the source can lose them.
    pub async fn write_doomed_records(mut self) -> Migration {
        self.write(0).await;
        let (_, end) = self.writes.pop().expect("it has written");
        while end_of(&self.sites.local, ORDERS, 0).await < end {
            Lan::sleep(POLL).await;
        }
        self.is_truncated = true;
        self
    }

    pub async fn switch(mut self) {
        if !self.is_truncated {
            self.work().await;
        }
        let is_sudden = !self.is_truncated && self.prng.chance(1, 3);
        let switch = if self.is_truncated || is_sudden || self.prng.chance(1, 3) {
            self.fail_over(is_sudden).await
        } else {
            let accepted = [Subject::Topics, Subject::History, Subject::Groups];
            promotion(
                &self.scene,
                &mut self.prng,
                (&self.sites, &self.site),
                &accepted,
                false,
            )
            .await
        };

        calm(&self.scene).await;
        self.check_local_commits().await;
        self.check_records(&switch, is_sudden).await;
        if !is_sudden {
            self.check_the_rest(switch.account.entries()).await;
        }
        self.scene.borrow_mut().counts.migrations += 1;
    }

    /// A fetch from a source that has lost power ends only at its timeout, and the copier looks again then.
    async fn await_stop(&self) {
        for _ in 0..STOP_POLLS {
            let all = describe(&self.sites.local, MIRROR)
                .await
                .unwrap_or_default();
            let mut partitions = all.topics.iter().flat_map(|it| &it.partitions);
            if partitions.any(|(checkpoint, _)| !checkpoint.stop.is_empty()) {
                return;
            }
            Lan::sleep(10 * POLL).await;
        }
    }

    async fn fail_over(&mut self, is_sudden: bool) -> Switch {
        if is_sudden {
            self.write(0).await;
        } else {
            calm(&self.scene).await;
            Lan::sleep(SETTLE_POLLS * POLL).await;
            if self.is_truncated {
                self.await_stop().await;
            }
        }
        let local = &self.sites.local;
        insist(&self.scene, &mut self.prng, async || {
            fail_over(local, MIRROR, &[], false).await
        })
        .await
    }

    /// A sudden failover may not know of the latest deletions, and says so.
    async fn check_records(&mut self, switch: &Switch, is_sudden: bool) {
        let sites = &self.sites;
        let (theirs, ours) = insist(&self.scene, &mut self.prng, async || {
            sites.source.refresh(None).await?;
            sites.local.refresh(None).await?;
            let theirs = try_read_topic(&sites.source, ORDERS, ORDERS).await?;
            Ok::<_, MirrorError>((theirs, try_read_topic(&sites.local, ORDERS, ORDERS).await?))
        })
        .await;

        let ends = BTreeMap::from_iter(
            switch
                .ends
                .iter()
                .map(|it| ((&it.topic[..], it.partition), it)),
        );
        let (end, entries) = (ends[&(ORDERS, 0)], switch.account.entries());
        let now_ms = sites.local.now().wall_ms;
        for (at @ (_, _, offset), record) in
            theirs.iter().filter(|(at, it)| ours.get(at) != Some(it))
        {
            let is_named = if Some(*offset) >= end.offset {
                entries
                    .iter()
                    .any(|it| it.subject == Subject::Records && concerns(it, ORDERS))
            } else {
                *offset < self.deleted_before
                    && (is_sudden || names(entries, Subject::History, ORDERS))
            };
            assert!(
                is_named || now_ms - record.timestamp > RETENTION_MS,
                "the account does not name {at:?}: {switch:?}"
            );
        }

        for (at_ms, written) in &self.writes {
            let is_covered = Some(*at_ms) < end.complete_ms;
            assert!(
                !is_covered || Some(*written) <= end.offset,
                "a copy that lacks {written} is complete: {end:?}"
            );
        }
        let is_fault = |it: &Entry| it.weight == Weight::Fault && concerns(it, ORDERS);
        assert!(
            !self.is_truncated || entries.iter().any(is_fault),
            "the account misses a truncation: {switch:?}"
        );
    }

    async fn check_the_rest(&mut self, entries: &[Entry]) {
        let local = &self.sites.local;
        let all = insist(&self.scene, &mut self.prng, async || {
            describe(local, MIRROR).await
        })
        .await;
        let is_copied = all.topics.iter().any(|it| it.link.topic == INVOICES);
        assert!(
            !self.has_invoices || is_copied || names(entries, Subject::Topics, INVOICES),
            "the account does not name a topic that is not copied: {entries:?}"
        );

        for (index, application) in self
            .applications
            .iter()
            .enumerate()
            .filter(|_| !self.is_truncated)
        {
            let is_named = |it: &Entry| {
                it.subject == Subject::Groups
                    && it.group.as_ref().is_none_or(|it| *it == group(index))
            };
            let is_same = application.source_offset.is_none()
                || committed(local, index).await == application.source_offset;
            assert!(
                is_same || entries.iter().any(is_named),
                "the account does not name {}: {entries:?}",
                group(index)
            );
        }
    }
}

fn concerns(entry: &Entry, topic: &str) -> bool {
    entry.topic.as_ref().is_none_or(|it| it == topic)
}

fn names(entries: &[Entry], subject: Subject, topic: &str) -> bool {
    entries
        .iter()
        .any(|it| it.subject == subject && concerns(it, topic))
}
