//! An operator switches sites and back, shortens the second site's retention, and deletes records.
//!
//! The invariant: a mirror removes no record that its source never deleted or that predates the way
//! back, except by its own site's retention. A site also keeps its settings and its groups.

use std::collections::BTreeMap;

use highwater_base::prng::Prng;
use highwater_client::calls::{
    AlterConfig, AlterConfigs, CommittedOffset, ConfigOperation, ConfigResource, CreateTopic,
    DeleteRecords, DescribeConfigs, FetchMetadata, OffsetCommit, OffsetFetch, ProduceBatch, Target,
};
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_client::group::TopicPartition;
use highwater_client::{ClientError, FetchedRecord};
use highwater_meta::mirror::account::Subject;
use highwater_meta::mirror::{COPIER_ID, Definition, Phase, Step};
use highwater_mirror::release::fail_over;
use highwater_mirror::{MirrorError, Sites, change, describe};
use highwater_wire::records::RecordBatchBuilder;

use super::{POLL, Records, Site, calm, end_of, insist, promotion, try_read_topic};
use crate::lan::Lan;
use crate::programs::{make_topic, patiently, pause};
use crate::scene::Shared;

const LEDGER: &str = "ledger";
const MIRROR: &str = "switch";
/// Each site has a group of this name, which no mirror copies.
const LOCAL_GROUP: &str = "audit";
const RETENTION: &str = "retention.ms";
const MIN_INSYNC: &str = "min.insync.replicas";
/// The second site may keep records for only this long. The first records are twice as old.
const SHORT_MS: i64 = 100 * 86_400_000;

/// What the operator expects of one site.
#[derive(Default)]
struct Expected {
    /// Its records after the last switch.
    records: Records,
    /// The operator has deleted the records of partition 0 before this offset here.
    deleted_before: i64,
    has_short_retention: bool,
    group_offset: Option<i64>,
}

pub struct Operator {
    scene: Shared,
    sites: [Site; 2],
    prng: Prng,
    expected: [Expected; 2],
    switches: usize,
    is_compacted: bool,
    /// By partition, where the copy ended at the last switch.
    agreed: Vec<i64>,
    next_key: u64,
}

fn not_yet<T>(why: impl Into<String>) -> Result<T, MirrorError> {
    Err(MirrorError::Other(why.into()))
}

fn deletion(before: i64) -> DeleteRecords {
    DeleteRecords {
        topic: LEDGER.into(),
        partition: 0,
        before,
    }
}

impl Operator {
    pub fn new(scene: Shared, sites: [Site; 2], mut prng: Prng) -> Operator {
        Operator {
            scene,
            sites,
            is_compacted: prng.chance(1, 3),
            prng,
            expected: Default::default(),
            switches: 0,
            agreed: Vec::new(),
            next_key: 0,
        }
    }

    /// The indexes of the site in use and of the standby.
    fn roles(&self) -> (usize, usize) {
        (self.switches % 2, 1 - self.switches % 2)
    }

    async fn insist<T, E: std::fmt::Display>(
        &mut self,
        command: impl AsyncFn() -> Result<T, E>,
    ) -> T {
        insist(&self.scene, &mut self.prng, command).await
    }

    async fn create_ledger(&mut self, client: &Client<Lan>) {
        let policy = if self.is_compacted {
            "compact,delete"
        } else {
            "delete"
        };
        let configs = [
            (RETENTION, "-1"),
            (MIN_INSYNC, "2"),
            ("segment.ms", "100"),
            ("cleanup.policy", policy),
            ("max.compaction.lag.ms", "100"),
        ];
        let create = CreateTopic {
            name: LEDGER.into(),
            partitions: 2,
            replication_factor: self.sites[0].0.len() as i16,
            configs: configs
                .map(|(key, value)| (key.into(), value.into()))
                .into(),
        };
        make_topic(&self.scene, client, &create).await;
        self.write(client, 2 * SHORT_MS).await;
    }

    /// Writes the next keys to both partitions. A record may be stored twice.
    async fn write(&mut self, client: &Client<Lan>, age_ms: i64) {
        let mut batch = RecordBatchBuilder::new();
        for _ in 0..=self.prng.below(10) {
            self.next_key += 1;
            let [key, value] = [self.next_key, self.prng.next_u64()].map(u64::to_be_bytes);
            batch.append(client.now().wall_ms - age_ms, Some(&key), Some(&value), &[]);
        }

        let batch = &batch.finish();
        for partition in 0..2 {
            let call = ProduceBatch {
                topic: LEDGER,
                partition,
                batch,
            };
            self.insist(async || {
                client.refresh(None).await?;
                client.call_leader(LEDGER, partition, &call).await
            })
            .await;
        }
    }

    /// As `highwater mirror create`, which plans anew after each interruption.
    async fn stand_by(&mut self, sites: &Sites<Lan>) {
        let define = Step::Define {
            definition: sites.mirror.clone(),
            replaces: true,
        };
        self.insist(async || change(&sites.local, MIRROR, define.clone()).await)
            .await;
        self.insist(async || {
            for rewind in sites.plan_rewinds().await? {
                sites.rewind(&rewind, &|_, _| {}).await?;
            }
            match &describe(&sites.local, MIRROR).await?.topics[..] {
                [only] if only.link.phase == Phase::Copying => Ok(()),
                _ => not_yet("the topic is not being copied"),
            }
        })
        .await;
    }

    /// With `is_dry_run` it only waits until the copy is complete.
    async fn promote(&mut self, sites: &Sites<Lan>, is_dry_run: bool) {
        let standby = (sites, &self.sites[self.roles().1]);
        promotion(
            &self.scene,
            &mut self.prng,
            standby,
            &[Subject::History],
            is_dry_run,
        )
        .await;
    }

    async fn shorten_retention(&mut self, copy: &Client<Lan>) {
        let call = AlterConfigs {
            resource: ConfigResource::Topic(LEDGER.into()),
            changes: vec![AlterConfig {
                name: RETENTION.into(),
                operation: ConfigOperation::Set(SHORT_MS.to_string()),
            }],
            validate_only: false,
        };
        self.insist(async || copy.call(Target::Any, &call).await)
            .await;
        self.expected[1].has_short_retention = true;
    }

    async fn delete_records(&mut self, site: usize, client: &Client<Lan>) {
        let before = self.prng.below(end_of(client, LEDGER, 0).await as u64 + 1) as i64;
        self.insist(async || client.call_leader(LEDGER, 0, &deletion(before)).await)
            .await;

        // Only a first copy follows its source's deletions.
        let follows = self.switches == 0 && site == 0;
        for expected in &mut self.expected[site..=site + usize::from(follows)] {
            expected.deleted_before = expected.deleted_before.max(before);
        }
    }

    /// Makes the standby a copy of the site in use, and then switches to it.
    pub async fn switch(mut self) -> Operator {
        let (active, standby) = self.roles();
        let mut sites = self.sites[standby].mirroring(&self.sites[active], 0).await;
        sites.mirror = Definition {
            name: MIRROR.into(),
            topics: LEDGER.into(),
            groups: String::new(),
            replication_factor: 0,
            ..sites.mirror
        };
        if standby == 1 && self.prng.chance(1, 3) {
            sites
                .mirror
                .settings
                .push((RETENTION.into(), SHORT_MS.to_string()));
            self.expected[standby].has_short_retention = true;
        }

        if self.switches == 0 {
            self.create_ledger(&sites.source).await;
        } else {
            self.write(&sites.source, 0).await;
        }
        if self.prng.chance(1, 3) {
            self.delete_records(active, &sites.source).await;
        }
        self.stand_by(&sites).await;
        if standby == 1 && sites.mirror.settings.is_empty() && self.prng.chance(1, 2) {
            self.shorten_retention(&sites.local).await;
        }

        self.write(&sites.source, 0).await;
        self.promote(&sites, true).await;
        for (site, client) in [(active, &sites.source), (standby, &sites.local)] {
            if self.prng.chance(1, 3) {
                self.delete_records(site, client).await;
            }
        }
        Lan::sleep(6 * POLL).await;
        pause(&mut self.prng, 500).await;

        if self.prng.chance(1, 3) {
            self.promote(&sites, false).await;
        } else {
            self.insist(async || fail_over(&sites.local, MIRROR, &[], false).await)
                .await;
            // The first diverged record has the key of a copied one.
            self.next_key -= 1;
            self.write(&sites.source, 0).await;
        }

        calm(&self.scene).await;
        self.check_records(&sites).await;
        self.check_settings(&sites.local).await;
        self.check_group(&sites.local).await;
        self.commit_group(&sites.source).await;
        self.insist(async || change(&sites.local, MIRROR, Step::Delete).await)
            .await;
        self.switches += 1;
        self.scene.borrow_mut().counts.site_switches += 1;
        self
    }

    /// The records of the topics whose names `is_wanted`.
    async fn read(&mut self, client: &Client<Lan>, is_wanted: fn(&str) -> bool) -> Vec<Records> {
        self.insist(async || {
            client.refresh(None).await?;
            let mut all = Vec::new();
            for topic in client
                .call(Target::Any, &FetchMetadata::default())
                .await?
                .topics
            {
                if is_wanted(&topic.name) {
                    all.push(try_read_topic(client, &topic.name, LEDGER).await?);
                }
            }
            Ok::<_, ClientError>(all)
        })
        .await
    }

    /// Whether the standby itself may have removed a record: by deletion, retention or compaction.
    fn may_lack(
        &self,
        partition: i32,
        record: &FetchedRecord,
        now_ms: i64,
        logs: &[&Records],
    ) -> bool {
        let expected = &self.expected[self.roles().1];
        let is_superseded = logs
            .iter()
            .copied()
            .flatten()
            .any(|((_, at, offset), later)| {
                *at == partition && *offset > record.offset && later.key == record.key
            });
        partition == 0 && record.offset < expected.deleted_before
            || expected.has_short_retention && now_ms - record.timestamp > SHORT_MS
            || self.is_compacted && is_superseded
    }

    async fn check_records(&mut self, sites: &Sites<Lan>) {
        let (active, standby) = self.roles();
        let late = self.sites[standby].connect(COPIER_ID).await;
        let deleted = late.call_leader(LEDGER, 0, &deletion(1)).await;
        assert!(
            deleted.is_err(),
            "a copier deletes records after the switch"
        );

        let theirs = self
            .read(&sites.source, |name| name == LEDGER)
            .await
            .remove(0);
        let ours = self
            .read(&sites.local, |name| name == LEDGER)
            .await
            .remove(0);
        let saved = self
            .read(&sites.local, |name| name.starts_with("ledger.diverged"))
            .await;
        let now_ms = sites.local.now().wall_ms;

        let before = &self.expected[standby].records;
        for (at @ (_, partition, offset), record) in before {
            let is_kept = if *offset < self.agreed[*partition as usize] {
                ours.get(at) == Some(record)
            } else {
                saved.iter().any(|topic| topic.get(at) == Some(record))
            };
            assert!(
                is_kept || self.may_lack(*partition, record, now_ms, &[before, &ours]),
                "the way back has removed {at:?}"
            );
        }

        let described = self
            .insist(async || describe(&sites.local, MIRROR).await)
            .await;
        let partitions = &described.topics[0].partitions;
        self.agreed = partitions
            .iter()
            .map(|(stored, _)| stored.agreed_end)
            .collect();
        for (at @ (_, partition, offset), record) in &theirs {
            assert!(
                *offset >= self.agreed[*partition as usize]
                    || ours.get(at) == Some(record)
                    || self.may_lack(*partition, record, now_ms, &[&ours]),
                "the copy lacks {at:?}, which its source has"
            );
        }
        self.expected[active].records = theirs;
    }

    async fn check_settings(&mut self, client: &Client<Lan>) {
        let (_, standby) = self.roles();
        let call = DescribeConfigs {
            resource: ConfigResource::Topic(LEDGER.into()),
        };
        let entries = self
            .insist(async || client.call(Target::Any, &call).await)
            .await;
        let settings =
            BTreeMap::from_iter(entries.into_iter().map(|entry| (entry.name, entry.value)));

        let retention_ms = if self.expected[standby].has_short_retention {
            SHORT_MS
        } else {
            -1
        };
        for (key, value) in [(RETENTION, retention_ms), (MIN_INSYNC, [2, 1][standby])] {
            assert_eq!(
                settings[key],
                Some(value.to_string()),
                "{key} of site {standby}"
            );
        }
    }

    /// The local group of the site that was in use has read a part of the copied records.
    async fn commit_group(&mut self, client: &Client<Lan>) {
        let offset = self.prng.below(self.agreed[1] as u64 + 1) as i64;
        let call = OffsetCommit {
            group: LOCAL_GROUP.into(),
            generation: -1,
            member_id: String::new(),
            instance_id: None,
            offsets: [(TopicPartition::new(LEDGER, 1), CommittedOffset::at(offset))].into(),
        };
        patiently::<()>("committing", async || {
            client
                .call_coordinator(LOCAL_GROUP, &call)
                .await?
                .into_values()
                .collect()
        })
        .await;
        self.expected[self.roles().0].group_offset = Some(offset);
    }

    async fn check_group(&mut self, client: &Client<Lan>) {
        let Some(expected) = self.expected[self.roles().1].group_offset else {
            return;
        };
        let call = OffsetFetch {
            group: LOCAL_GROUP.into(),
            partitions: None,
            require_stable: false,
        };
        let offsets = self
            .insist(async || client.call_coordinator(LOCAL_GROUP, &call).await)
            .await;
        let found = offsets
            .get(&TopicPartition::new(LEDGER, 1))
            .map(|it| it.offset);
        assert_eq!(
            found,
            Some(expected),
            "the offset of a local group after the way back"
        );
    }
}
