//! A partition's leader between a store and a bucket, both in memory.

use std::cell::Cell;
use std::rc::Rc;

use futures_util::future::LocalBoxFuture;
use highwater_base::BatchHeader;
use highwater_base::record_batch::ATTRIBUTE_TRANSACTIONAL;
use highwater_store::{LogConfig, LogId, Retention, StoreEvent};
use highwater_tiering::Bucket;
use highwater_tiering::bucket::{BucketId, Operation, Reply};
use highwater_tiering::host::{Config, Input, Output, Permission, Role, Settings, Status, Tiering};

use super::*;
use crate::support::{Batch, World, spec, test_config};

const INTERVAL_MS: u64 = 100;
const UNLIMITED: Retention = Retention {
    ms: -1,
    bytes: -1,
    floor_ms: 0,
};
/// The local log drops every record as soon as it may.
const HISTORY: Role = Role::History {
    total: UNLIMITED,
    local: Retention { ms: 0, ..UNLIMITED },
};

#[derive(Clone, Copy, Default)]
enum Fault {
    #[default]
    None,
    Down,
    RejectsObjects,
    RejectsHeads,
    /// The next head is stored, but its writer gets an error.
    LosesResponse,
}

#[derive(Default)]
struct FaultyBucket {
    objects: MemoryBucket,
    fault: Cell<Fault>,
}

impl Bucket for FaultyBucket {
    fn request(
        &self,
        key: String,
        operation: Operation,
    ) -> LocalBoxFuture<'_, Result<Reply, TierError>> {
        let creates = matches!(operation, Operation::Create(_));
        let is_head = key.starts_with(&PREFIX.heads());
        let error = Err(TierError::Unavailable("a fault of the test".to_owned()));

        let result = match self.fault.get() {
            Fault::Down => error,
            Fault::RejectsObjects if creates && !is_head => error,
            Fault::RejectsHeads if creates && is_head => error,
            Fault::LosesResponse if creates && is_head => {
                self.fault.set(Fault::None);
                self.objects.perform(key, operation).and(error)
            }
            _ => self.objects.perform(key, operation),
        };
        Box::pin(std::future::ready(result))
    }
}

struct Leader {
    world: World,
    log: LogId,
    tiering: Tiering,
    bucket: Rc<FaultyBucket>,
}

fn settings(role: Role) -> Settings {
    Settings {
        role,
        copies: true,
        owner: Some(AUTHOR.owner),
        permission: Permission::Granted,
        ..Settings::attached(PREFIX, BucketId::Own, None, 0)
    }
}

impl Leader {
    /// An empty log that is not tiered yet.
    fn beside(objects: MemoryBucket) -> Leader {
        now(owner::hand_over(&objects, AUTHOR, None)).expect("it has no other owner");
        let mut world = World::new(test_config());
        let config = LogConfig {
            retention_ms: -1,
            ..LogConfig::default()
        };
        let log = world.create(spec(0, config));
        world.lead(log, Epoch(AUTHOR.epoch));

        let mut tiering = Tiering::new(Config::new(16 << 20, 1 << 20, INTERVAL_MS, 3_600_000), 1);
        tiering.renewal.owner = AUTHOR.owner;
        let bucket = Rc::new(FaultyBucket {
            objects,
            ..FaultyBucket::default()
        });
        Leader {
            world,
            log,
            tiering,
            bucket,
        }
    }

    /// An empty log whose leader has taken the head over.
    fn open(role: Role) -> Leader {
        let mut leader = Leader::beside(MemoryBucket::default());
        leader.configure(settings(role));
        leader.run();
        assert!(leader.tiering.written_head(leader.log).is_some());
        leader
    }

    fn configure(&mut self, settings: Settings) {
        self.tiering.configure(self.log, Some(settings), true);
    }

    fn append(&mut self, batch: &[u8]) {
        let header = BatchHeader::parse(batch).expect("a batch");
        let World { store, now, .. } = &mut self.world;
        store
            .append(self.log, *now, &header, batch, None)
            .expect("room");
        self.world.settle();
    }

    fn write(&mut self, records: usize) {
        (0..records).for_each(|_| self.append(&Batch::of(1, 100).bytes()));
    }

    fn begin_transaction(&mut self, producer_id: i64) {
        let mut batch = Batch::of(1, 100).by_producer(producer_id, 0, 0).bytes();
        let mut header = BatchHeader::parse(&batch).expect("a batch");
        header.attributes |= ATTRIBUTE_TRANSACTIONAL;
        let _ = header.seal(&mut batch);
        self.append(&batch);
    }

    fn abort(&mut self, producer_id: i64) {
        let marker = Marker {
            producer: ProducerEpoch::new(producer_id, 0),
            outcome: Outcome::Abort,
            coordinator_epoch: 0,
        };
        self.append(&marker.encode(0).1);
    }

    /// Lets 20 upload intervals pass. Each job and each read ends in the step after its start.
    fn run(&mut self) {
        let mut inputs = Vec::new();
        for _ in 0..20 * INTERVAL_MS {
            let world = &mut self.world;
            world.pass_ms(1);
            for input in inputs.drain(..).chain([Input::Tick]) {
                self.tiering
                    .step(world.now, input, &mut world.store, &mut world.pending);
            }
            world.settle();

            for event in world.events.drain(..) {
                if let StoreEvent::LookupRead { result, .. } = event {
                    inputs.push(Input::Read(result));
                }
            }
            for output in self.tiering.outputs.drain(..) {
                if let Output::Run(job) = output {
                    let bucket = Rc::clone(&self.bucket);
                    inputs.push(Input::Done(Box::new(now(job(bucket)))));
                }
            }
        }

        // The next run must not lack the results of this one.
        for input in inputs {
            let World {
                store,
                now,
                pending,
                ..
            } = &mut self.world;
            self.tiering.step(*now, input, store, pending);
        }
    }

    fn head(&self) -> Version<Head> {
        now(head::read(&self.bucket.objects, PREFIX)).expect("a valid head")
    }

    fn uploaded_end(&self) -> i64 {
        self.head().body.span.end
    }

    fn status(&self) -> Status {
        let status = self.tiering.status(&self.world.store, self.log);
        status.expect("it leads")
    }
}

#[test]
fn a_head_names_no_object_whose_upload_has_failed() {
    let mut leader = Leader::open(HISTORY);
    leader.bucket.fault.set(Fault::RejectsObjects);
    leader.write(3);
    leader.run();
    assert_eq!(leader.uploaded_end(), 0);

    leader.bucket.fault.set(Fault::None);
    leader.run();
    assert_eq!(leader.uploaded_end(), 3);
}

#[test]
fn the_local_log_keeps_records_until_a_head_has_them() {
    let mut leader = Leader::open(HISTORY);
    leader.bucket.fault.set(Fault::RejectsHeads);
    leader.write(3);
    leader.run();
    assert_eq!(leader.status().local_start, 0);

    leader.bucket.fault.set(Fault::None);
    leader.run();
    assert_eq!((leader.uploaded_end(), leader.status().local_start), (3, 3));
}

#[test]
fn uploads_end_before_an_open_transaction() {
    let mut leader = Leader::open(HISTORY);
    leader.write(2);
    leader.begin_transaction(7);
    leader.write(1);
    leader.run();
    assert_eq!(leader.uploaded_end(), 2);

    leader.abort(7);
    leader.run();
    assert_eq!(leader.uploaded_end(), 5);
}

#[test]
fn a_chunk_lists_an_aborted_transaction_whose_marker_is_in_a_later_object() {
    let mut leader = Leader::open(HISTORY);
    leader.begin_transaction(7);
    // This transaction stays open, so the object ends before the marker.
    leader.begin_transaction(8);
    leader.abort(7);
    leader.run();
    assert_eq!(leader.uploaded_end(), 1);

    let object = leader.head().body.span.extents[0];
    let loaded = now(Node::load_whole(
        &leader.bucket.objects,
        PREFIX,
        object,
        1 << 20,
    ));
    let Ok(Node::Chunk(chunk)) = loaded else {
        panic!("a small object is one chunk");
    };
    let aborted = Aborted {
        marker: 2,
        first: 0,
        producer_id: 7,
    };
    assert_eq!(chunk.aborted, [aborted]);
}

#[test]
fn a_commit_with_an_unknown_outcome_is_settled_by_a_takeover() {
    let mut leader = Leader::open(HISTORY);
    let first_takeover = leader.head().body.takeover;
    leader.bucket.fault.set(Fault::LosesResponse);
    leader.write(3);
    leader.run();
    assert!(leader.head().body.takeover > first_takeover);

    leader.write(1);
    leader.run();
    assert_eq!(leader.uploaded_end(), 4);
}

#[test]
fn an_old_head_that_ends_before_the_local_start_is_left_alone() {
    let mut leader = Leader::open(HISTORY);
    leader.write(2);
    leader.run();
    let old_copy = leader.bucket.objects.clone();
    leader.write(2);
    leader.run();
    assert_eq!(leader.status().local_start, 4);

    // A new leader has never seen the later head.
    leader.tiering.configure(leader.log, None, false);
    leader.bucket.objects.0.replace(old_copy.0.borrow().clone());
    leader.configure(settings(HISTORY));
    leader.write(1);
    leader.run();
    assert!(leader.bucket.objects == old_copy, "the bucket has changed");
    let problem = leader.status().problem.expect("it needs an operator");
    assert!(problem.contains("the bucket ends at offset 2"), "{problem}");
}

#[test]
fn uploads_begin_only_when_a_catalog_lists_the_partition() {
    let mut leader = Leader::beside(MemoryBucket::default());
    leader.configure(Settings {
        awaits_catalog: true,
        ..settings(HISTORY)
    });
    leader.write(3);
    leader.run();
    assert_eq!(
        (leader.head().sequence, leader.status().local_start),
        (0, 0)
    );

    leader.configure(settings(HISTORY));
    leader.run();
    assert_eq!(leader.uploaded_end(), 3);
}

/// A compacted log of three records. The bucket has a backup of six others, and its empty replacement.
fn beside_replaced_backup() -> Leader {
    let mut partition = Partition::with_objects(3);
    partition
        .edit(Edit::Restart { complete_at: 6 })
        .expect("the only writer");
    let mut leader = Leader::beside(partition.bucket);
    leader.write(3);
    leader
}

#[test]
fn a_log_that_has_reused_the_offsets_of_a_replaced_backup_needs_an_operator() {
    let mut leader = beside_replaced_backup();
    let before = leader.head();
    leader.bucket.fault.set(Fault::Down);
    leader.configure(settings(Role::Compacted));
    leader.run();

    leader.write(4);
    leader.bucket.fault.set(Fault::None);
    leader.run();
    assert_eq!(leader.head(), before);
    assert_eq!(leader.status().conflicting, 6);
}

#[test]
fn a_replaced_backup_does_not_outlast_an_accepted_loss() {
    let mut leader = beside_replaced_backup();
    leader.configure(Settings {
        accepted_ms: leader.world.now.wall_ms,
        ..settings(Role::Compacted)
    });
    leader.run();
    assert_eq!(leader.head().body.complete().end, 3);
}
