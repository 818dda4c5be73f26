//! The rules of mirrors, each as a script on two standalone nodes without faults.

use highwater_client::calls::{Compact, ConfigResource, DeleteRecords, DescribeConfigs};
use highwater_client::{ErrorCode, RecordToSend};
use highwater_meta::mirror::{Checkpoint, Progress, State};

use super::*;
use crate::programs::{make_topic, transactional};
use crate::world::on_two_sites;

/// Partition 0 of one topic at two sites. The second site has a mirror of the first.
struct Script {
    scene: Shared,
    sites: [Site; 2],
    mirror: Sites<Lan>,
    first: Client<Lan>,
    second: Client<Lan>,
}

/// Creates the topic with these settings and the records `a`, `b` and `c`, copies it, and runs a script.
fn play(settings: &'static [(&str, &str)], script: impl AsyncFnOnce(Script) + 'static) {
    on_two_sites(async move |scene, sites| {
        let mut mirror = sites[1].mirroring(&sites[0], 0).await;
        mirror.mirror.groups = String::new();
        let (first, second) = (mirror.source.clone(), mirror.local.clone());
        make_topic(&scene, &first, &new_topic(settings)).await;
        append(&first, &["a", "b", "c"]).await;

        sites[1].start_copiers(Prng::new(1));
        define(&scene, &mirror, &mut Prng::new(1)).await;
        await_end(&second, 3).await;
        script(Script {
            scene,
            sites,
            mirror,
            first,
            second,
        })
        .await;
    });
}

fn new_topic(settings: &[(&str, &str)]) -> CreateTopic {
    let configs = settings.iter().map(|it| (it.0.into(), it.1.into()));
    CreateTopic {
        name: PAYMENTS.into(),
        partitions: 2,
        replication_factor: 1,
        configs: configs.collect(),
    }
}

async fn produce(client: &Client<Lan>, batch: &[u8]) -> Result<i64, ClientError> {
    let call = ProduceBatch {
        topic: PAYMENTS,
        partition: 0,
        batch,
    };
    client.call_leader(PAYMENTS, 0, &call).await
}

/// Appends one batch for each key.
async fn append(client: &Client<Lan>, keys: &[&str]) {
    for key in keys {
        let mut batch = RecordBatchBuilder::new();
        batch.append(client.now().wall_ms, Some(key.as_bytes()), Some(b"v"), &[]);
        let appended = produce(client, &batch.finish()).await;
        appended.expect("the topic is writable");
    }
}

async fn await_end(client: &Client<Lan>, end: i64) {
    while client.topic_partitions(PAYMENTS).await.is_err()
        || end_of(client, PAYMENTS, 0).await < end
    {
        Lan::sleep(POLL).await;
    }
}

/// The committed records, as `OFFSET:KEY` with spaces between them.
async fn content(client: &Client<Lan>, topic: &str) -> String {
    client.refresh(None).await.expect("the node is up");
    let records = read_topic(client, topic, PAYMENTS).await.into_values();
    let words = records.map(|record| {
        let key = String::from_utf8(record.key.expect("a key")).expect("text");
        format!("{}:{key}", record.offset)
    });
    words.collect::<Vec<_>>().join(" ")
}

async fn delete_before(client: &Client<Lan>, before: i64) -> Result<(), ClientError> {
    let call = DeleteRecords {
        topic: PAYMENTS.into(),
        partition: 0,
        before,
    };
    client.call_leader(PAYMENTS, 0, &call).await.map(drop)
}

async fn commit(client: &Client<Lan>, offset: i64) -> Result<(), ClientError> {
    let call = OffsetCommit {
        group: GROUP.into(),
        generation: -1,
        member_id: String::new(),
        instance_id: None,
        offsets: [(
            TopicPartition::new(PAYMENTS, 0),
            CommittedOffset::at(offset),
        )]
        .into(),
    };
    let results = patiently("committing", async || {
        client.call_coordinator(GROUP, &call).await
    });
    results.await.into_values().collect()
}

async fn committed(client: &Client<Lan>) -> Option<i64> {
    offsets(client)
        .await
        .remove(&TopicPartition::new(PAYMENTS, 0))
}

async fn setting(client: &Client<Lan>, key: &str) -> Option<String> {
    let resource = ConfigResource::Topic(PAYMENTS.into());
    let entries = client
        .call(Target::Any, &DescribeConfigs { resource })
        .await;
    let mut entries = entries.expect("the topic exists").into_iter();
    entries.find(|entry| entry.name == key)?.value
}

impl Script {
    async fn change(&self, step: Step) {
        let changed = change(&self.second, NAME, step).await;
        changed.expect("the step is valid");
    }

    /// Pauses the mirror, and waits until its copiers have noticed.
    async fn pause(&self) {
        self.change(Step::SetState(State::Paused)).await;
        Lan::sleep(40 * POLL).await;
    }

    async fn fail_over(&self) -> Switch {
        let switch = fail_over(&self.second, NAME, &[], false).await;
        switch.expect("the second site is up")
    }

    /// Promotes the copy, and returns the client of a copier that has not noticed.
    async fn promote(&self) -> Client<Lan> {
        let sites = (&self.mirror, &self.sites[1]);
        promotion(&self.scene, &mut Prng::new(1), sites, &[], false).await;
        self.sites[1].connect(COPIER_ID).await
    }

    /// Rewinds the topic of the first site for a mirror with these settings, whose copiers do not run.
    /// Returns the name of the topic for diverged records.
    async fn go_back(&self, settings: &[(&str, &str)]) -> String {
        let mut back = self.sites[0].mirroring(&self.sites[1], 0).await;
        back.mirror.groups = String::new();
        back.mirror.settings = settings
            .iter()
            .map(|it| (it.0.into(), it.1.into()))
            .collect();
        let prng = &mut Prng::new(1);
        define(&self.scene, &back, prng).await;

        let planned = insist(&self.scene, prng, async || back.plan_rewinds().await).await;
        let [rewind] = &planned[..] else {
            panic!("one topic has a way back: {planned:?}");
        };
        insist(&self.scene, prng, async || {
            back.rewind(rewind, &|_, _| {}).await
        })
        .await;
        rewind.saved_topic()
    }

    /// After a failover, the first site takes one more record.
    async fn diverge(&self, key: &str) {
        self.fail_over().await;
        append(&self.first, &[key]).await;
    }
}

#[test]
fn a_mirror_copies_no_aborted_record() {
    play(&[], async |script| {
        let prng = &mut Prng::new(1);
        let mut producer = transactional::start(&script.first, "payer", 60_000, prng).await;
        for (key, offset) in [("aborted", 3), ("committed", 5)] {
            let record = RecordToSend {
                key: Some(key.as_bytes()),
                partition: Some(0),
                ..RecordToSend::default()
            };
            producer.send(PAYMENTS, &record).await.expect("it is open");
            // An abort would discard a record that has not left the client.
            await_end(&script.first, offset + 1).await;
            let ended = if key == "aborted" {
                producer.abort().await
            } else {
                producer.commit().await
            };
            ended.expect("nothing fails");
        }

        await_end(&script.second, 6).await;
        let copy = content(&script.second, PAYMENTS).await;
        assert_eq!(copy, "0:a 1:b 2:c 5:committed");
    });
}

#[test]
fn a_mirror_stops_at_a_topic_that_was_created_again() {
    play(&[], async |script| {
        // The copier must not see the topic missing or short, which would stop it too.
        script.pause().await;
        let (first, name) = (&script.first, PAYMENTS.into());
        let deleted = first.call(Target::Controller, &DeleteTopic { name }).await;
        deleted.expect("it exists");
        let created = first.call(Target::Controller, &new_topic(&[])).await;
        created.expect("its name is free");
        append(first, &["v", "w", "x", "y", "z"]).await;

        script.change(Step::SetState(State::Running)).await;
        Lan::sleep(100 * POLL).await;
        assert_eq!(content(&script.second, PAYMENTS).await, "0:a 1:b 2:c");
        let all = describe(&script.second, NAME).await.expect("it exists");
        let problem = status::rows(&all, NAME, 0).find_map(|row| row.problem);
        let problem = problem.expect("the partition has stopped");
        assert!(problem.contains("created it again"), "{problem}");
    });
}

#[test]
fn no_copier_appends_after_a_promotion() {
    play(&[], async |script| {
        let copier = script.promote().await;
        let error = produce(&copier, &gap_marker(3..4, -1)).await.err();
        assert_eq!(
            error.and_then(|it| it.code()),
            Some(ErrorCode::InvalidRecord)
        );
        assert_eq!(end_of(&script.second, PAYMENTS, 0).await, 3);
    });
}

#[test]
fn no_copier_commits_an_offset_after_a_promotion() {
    play(&[], async |script| {
        let copier = script.promote().await;
        commit(&script.second, 3).await.expect("the topic is local");
        let error = commit(&copier, 1).await.err();
        assert_eq!(
            error.and_then(|it| it.code()),
            Some(ErrorCode::PolicyViolation)
        );
        assert_eq!(committed(&script.second).await, Some(3));
    });
}

#[test]
fn no_copier_deletes_records_after_a_promotion() {
    play(&[], async |script| {
        let copier = script.promote().await;
        let error = delete_before(&copier, 2).await.err();
        assert_eq!(
            error.and_then(|it| it.code()),
            Some(ErrorCode::PolicyViolation)
        );
        assert_eq!(content(&script.second, PAYMENTS).await, "0:a 1:b 2:c");
    });
}

#[test]
fn a_failover_prints_the_present_end_of_a_stopped_partition() {
    play(&[], async |script| {
        script.pause().await;
        let all = describe(&script.second, NAME).await.expect("it exists");
        let partition = (all.topics[0].link.id, 0);
        let (checkpoint, progress) = all.topics[0].partitions[0].clone();
        let stopped = Checkpoint {
            stop: "the source has other records".into(),
            ..checkpoint
        };
        let outdated = Progress {
            end: Some(1),
            ..progress
        };
        script
            .change(Step::Checkpoints(vec![(partition, stopped)]))
            .await;
        script
            .change(Step::Report(vec![(partition, outdated)]))
            .await;

        assert_eq!(script.fail_over().await.ends[0].offset, Some(3));
    });
}

#[test]
fn the_way_back_sets_diverged_records_aside() {
    play(&[], async |script| {
        script.diverge("diverged").await;
        let saved = script.go_back(&[]).await;
        assert_eq!(content(&script.first, PAYMENTS).await, "0:a 1:b 2:c");
        assert_eq!(content(&script.first, &saved).await, "3:diverged");
    });
}

/// Otherwise a failover before the copier's first look at the settings would leave the topic without them.
#[test]
fn the_way_back_applies_the_settings_of_its_mirror_at_once() {
    play(&[], async |script| {
        script.fail_over().await;
        script.go_back(&[("retention.ms", "123456789")]).await;
        let retention = setting(&script.first, "retention.ms").await;
        assert_eq!(retention.as_deref(), Some("123456789"));
    });
}

#[test]
fn a_rebuilt_topic_inherits_its_settings() {
    play(&[("retention.ms", "123456789")], async |script| {
        script.diverge("diverged").await;
        script.go_back(&[]).await;
        let retention = setting(&script.first, "retention.ms").await;
        assert_eq!(retention.as_deref(), Some("123456789"));
    });
}

#[test]
fn a_rebuild_keeps_the_offsets_of_local_groups() {
    play(&[], async |script| {
        commit(&script.first, 2).await.expect("the topic is local");
        script.diverge("diverged").await;
        script.go_back(&[]).await;
        assert_eq!(committed(&script.first).await, Some(2));
    });
}

#[test]
fn a_rebuild_keeps_the_records_that_the_source_has_deleted() {
    play(&[], async |script| {
        script.diverge("diverged").await;
        delete_before(&script.second, 2)
            .await
            .expect("it is writable");
        script.go_back(&[]).await;
        assert_eq!(content(&script.first, PAYMENTS).await, "0:a 1:b 2:c");
    });
}

#[test]
fn a_rebuilt_table_regains_the_values_that_diverged_records_replaced() {
    play(&[("cleanup.policy", "compact")], async |script| {
        script.diverge("b").await;
        let call = Compact {
            topic: PAYMENTS.into(),
            partition: 0,
            accepts_loss: false,
        };
        let requested = script.first.call_leader(PAYMENTS, 0, &call).await;
        requested.expect("the topic is compacted");
        while content(&script.first, PAYMENTS).await != "0:a 2:c 3:b" {
            Lan::sleep(POLL).await;
        }

        script.go_back(&[]).await;
        assert_eq!(content(&script.first, PAYMENTS).await, "0:a 1:b 2:c");
    });
}
