//! Replicas that give up what they appended and the quorum did not commit, while they serve. Power is lost
//! at every disk request of their lives, and what is recovered is held against a model of the log.

mod contents;
mod producers;
mod quarantine;

use contents::Contents;
use highwater_base::disk::{DiskCompletion, DiskError, DiskOperation};
use highwater_base::prng::Prng;
use highwater_base::{BatchHeader, CoreId, Epoch, Offset};
use highwater_store::{
    AppendError, LogConfig, LogId, PartitionSpec, Quorum, RecoveryReport, StoreConfig, StoreEvent,
    forget_former_process,
};

use crate::support::disk::Keep;
use crate::support::{Batch, World, directory, spec, test_config};

/// Lives of a replica that are tried.
const SEEDS: u64 = 100;
/// Steps of a life.
const STEPS: usize = 60;

fn replica_spec() -> PartitionSpec {
    let config = LogConfig {
        segment_bytes: 24 << 10,
        ..LogConfig::default()
    };
    PartitionSpec {
        quorum: Quorum::OfSeveral,
        ..spec(0, config)
    }
}

fn config_of(core: u16) -> StoreConfig {
    StoreConfig {
        core: CoreId(core),
        quarantine_ms: 3_600_000,
        ..test_config()
    }
}

/// A replica, and what its log must hold.
struct Replica {
    world: World,
    log: LogId,
    /// What was appended.
    contents: Contents,
    /// What is left of it by and by, when the log is being cut or emptied.
    after_cut: Vec<Contents>,
    /// Where the log was told to start.
    planned_starts: Vec<Offset>,
    /// Truncations that ended.
    cuts: usize,
}

impl Replica {
    fn new(config: StoreConfig) -> Replica {
        let mut world = World::new(config);
        let log = world.store.create(replica_spec());
        Replica {
            world,
            log,
            contents: Contents::default(),
            after_cut: Vec::new(),
            planned_starts: Vec::new(),
            cuts: 0,
        }
    }

    fn begin_epoch(&mut self, epoch: Epoch) {
        self.world.store.begin_epoch(self.log, epoch);
        self.contents.begin_epoch(epoch);
    }

    /// Appends as the leader; false when there is no room or the log is being cut.
    fn append(&mut self, batch: &Batch) -> bool {
        match self.world.append(self.log, batch) {
            Ok(done) => {
                assert!(!done.duplicate, "{batch:?} is new");
                assert_eq!(done.base_offset, self.contents.end());
                self.contents.append(batch);
                true
            }
            Err(AppendError::Busy | AppendError::NoMemory) => false,
            Err(error) => panic!("{error}: {batch:?}"),
        }
    }

    /// Appends what a leader sent.
    fn replicate(&mut self, batch: &Batch, epoch: Epoch) {
        let mut contents = self.contents.clone();
        if contents.last_epoch() != Some(epoch) {
            contents.begin_epoch(epoch);
        }
        let bytes = contents.append(batch);
        let header = BatchHeader::parse(&bytes).expect("valid");
        let (store, now) = (&mut self.world.store, self.world.now);
        match store.append_replicated(self.log, now, &header, &bytes) {
            Ok(end) => {
                assert_eq!(end, contents.end());
                self.contents = contents;
            }
            Err(error) => {
                assert_eq!(error, AppendError::Busy);
                // The epoch may have begun all the same.
                if self.world.store.last_epoch(self.log) == Some(epoch)
                    && self.contents.last_epoch() != Some(epoch)
                {
                    self.contents.begin_epoch(epoch);
                }
            }
        }
    }

    fn commit(&mut self, upto: Offset) {
        let (world, log) = (&mut self.world, self.log);
        world.store.commit(log, upto, &mut world.events);
        self.contents.commit(upto);
        assert_eq!(world.store.committed_end(log), self.contents.committed);
    }

    fn truncate(&mut self, to: Offset, upto: Epoch) {
        self.world.store.truncate(self.log, to, upto);
        let mut after = self.contents.clone();
        after.cut(to, upto);
        self.after_cut.push(after);
    }

    fn reset(&mut self, to: Offset) {
        self.world.store.reset(self.log, to);
        let mut after = self.contents.clone();
        after.cut(after.committed, Epoch(u32::MAX));
        self.after_cut.push(after.clone());
        after.reset(to);
        self.after_cut.push(after);
    }

    /// Records in front of an offset are deleted, and with them the segments that hold no others.
    fn delete_records(&mut self, offset: Offset) {
        let deleted = self.world.store.delete_records(self.log, offset);
        deleted.expect("they are committed");
        self.planned_starts.push(offset);
    }

    fn take_events(&mut self) {
        for event in std::mem::take(&mut self.world.events) {
            match event {
                StoreEvent::Truncated { end, .. } => {
                    let after = self.after_cut.pop().expect("somebody cut it");
                    self.after_cut.clear();
                    assert_eq!(end, after.end());
                    self.contents = after;
                    self.cuts += 1;
                }
                StoreEvent::LogStart { offset, .. } => {
                    for contents in self.after_cut.iter_mut().chain([&mut self.contents]) {
                        contents.start = contents.start.max(offset);
                    }
                }
                StoreEvent::EpochBegun { epoch, .. } => self.contents.confirm_epoch(epoch),
                StoreEvent::Discarded { .. } | StoreEvent::Fatal { .. } => panic!("{event:?}"),
                _ => {}
            }
        }
    }

    /// One thing that happens to a replica.
    fn step(&mut self, prng: &mut Prng) {
        let is_being_cut = !self.after_cut.is_empty();
        match prng.below(40) {
            0 if !is_being_cut => {
                // Where the log goes on at its committed end, what its producers did may stay known.
                let behind = 1 + prng.below(8) as i64;
                self.reset(self.contents.committed.plus(behind));
            }
            1 | 2 => {
                let Contents {
                    start, committed, ..
                } = self.contents;
                let mut ends = self.contents.ends_from(start).into_iter();
                let to = ends.rfind(|end| *end <= committed);
                self.delete_records(to.unwrap_or(start));
            }
            step => self.step_often(step % 12, prng),
        }
    }

    fn step_often(&mut self, step: u64, prng: &mut Prng) {
        let is_being_cut = !self.after_cut.is_empty();
        let last_epoch = self.contents.last_epoch();
        let next_epoch = Epoch(last_epoch.map_or(1, |last| last.0 + 1 + prng.below(2) as u32));
        match step {
            0 if !is_being_cut => self.begin_epoch(next_epoch),
            1..=4 if last_epoch.is_some() => {
                self.append(&self.contents.next_batch(prng));
            }
            5 | 6 if !is_being_cut => {
                let epoch = last_epoch.filter(|_| prng.chance(3, 4));
                let batch = self.contents.next_batch(prng);
                self.replicate(&batch, epoch.unwrap_or(next_epoch));
            }
            7 if !is_being_cut => {
                let ends = self.contents.ends_from(self.contents.committed);
                let upto = ends[prng.below(ends.len() as u64) as usize];
                self.commit(upto.plus(prng.below(2) as i64));
            }
            8 if !is_being_cut && last_epoch.is_some() => {
                let ends = self.contents.ends_from(self.contents.committed);
                let to = ends[prng.below(ends.len() as u64) as usize];
                let shared = self.contents.epoch_at(to);
                self.truncate(to, shared.or(last_epoch).expect("one has begun"));
            }
            9 => self.world.pass_ms(prng.below(30)),
            _ => self.world.end_turn(),
        }
    }
}

/// As [`World::outlast_removals`], on a disk that has no room for any small file.
fn run_without_room(world: &mut World) {
    for _ in 0..8 {
        world.end_turn();
        while let Some(request) = world.pending.first() {
            if !matches!(request.operation, DiskOperation::WriteWhole { .. }) {
                world.execute(0);
                continue;
            }
            let (token, result) = (world.pending.remove(0).token, Err(DiskError::Full));
            let World {
                store,
                pending,
                events,
                ..
            } = world;
            store.complete(world.now, DiskCompletion { token, result }, pending, events);
        }
        world.pass_ms(500);
    }
}

/// A process that starts on `core` over what a crash left, with the replica's log.
fn recover(
    disk: crate::support::disk::SimDisk,
    core: u16,
    cores: usize,
) -> (World, LogId, RecoveryReport) {
    let mut world = World::new(config_of(core));
    world.disk = disk;
    let image = world.try_start(config_of(core)).expect("the disk is well");
    let recovered = world
        .store
        .recover(&mut world.disk, replica_spec(), &image, world.now);
    let (log, report) = recovered.expect("recovers");
    // An interrupted reset may have left it waiting for another replica, and there is none.
    world.store.accept_incomplete_producers(log);
    forget_former_process(&mut world.disk, cores).expect("removable");
    world.settle();
    (world, log, report)
}

/// Whether the log is what `expected` says, as far as it is there: all that was durable is.
fn check(world: &mut World, log: LogId, expected: &Contents, durable: Offset, context: &str) {
    let end = world.store.log_end(log);
    assert!(
        end >= durable.min(expected.end()),
        "{context}: ends at {end}, durable were {durable}"
    );
    let mut expected = expected.clone();
    expected.lose_behind(end);
    assert_eq!(expected.end(), end, "{context}: it ends within a batch");
    assert!(
        world.store.committed_end(log) <= expected.committed,
        "{context}"
    );
    expected.check_epochs(&world.store, log, context);
    expected.check_producers(world, log, context);
    // Consumers see it all once it is committed.
    world.store.commit(log, end, &mut world.events);
    assert_eq!(world.store.committed_end(log), end, "{context}");
    let found = world.consume(log, expected.start.0, 9000);
    expected.check_batches(&found, context);
    for header in &found {
        let (_, there) = world
            .read(log, header.base_offset, 1, true)
            .expect("in range");
        assert_eq!(there[0].crc, header.crc, "{context}: by the index");
    }
}

/// Power is lost now. What is there then is one of the states that the log may have, and the replica goes
/// on from it, on cores of other numbers.
fn lose_power(replica: &Replica, keep: Keep, prng: &mut Prng, context: &str) {
    let durable = replica.world.store.durable_end(replica.log);
    let mut disk = replica.world.disk.clone();
    disk.crash_with(keep, &replica.world.pending, prng);
    let (mut world, log, report) = recover(disk, 1, 2);
    assert_eq!(report.holes, vec![], "{context}");
    let is_deleted = replica.planned_starts.contains(&report.log_start);
    let is_it = |after: &&Contents| {
        report.end == after.end()
            && (report.log_start == after.start || is_deleted)
            && after.has_epochs_of(&world.store, log)
    };
    let after_cut = replica.after_cut.iter().rfind(is_it);
    let mut expected = after_cut.unwrap_or(&replica.contents).clone();
    if is_deleted {
        expected.start = report.log_start;
    }
    let context = &format!("{context} {report:?}");
    check(&mut world, log, &expected, durable, context);

    expected.lose_behind(report.end);
    expected.commit(report.end);
    let mut next = Replica {
        world,
        log,
        contents: expected,
        after_cut: Vec::new(),
        planned_starts: Vec::new(),
        cuts: 0,
    };
    let last_epoch = next.world.store.last_epoch(log);
    next.begin_epoch(Epoch(last_epoch.map_or(1, |last| last.0 + 5)));
    for _ in 0..3 {
        let batch = next.contents.next_batch(prng);
        assert!(next.append(&batch), "{context}: it takes appends");
        next.world.settle();
    }
    let mut disk = next.world.disk.clone();
    disk.crash_with(Keep::Nothing, &[], prng);
    let (mut world, log, report) = recover(disk, 3, 4);
    assert_eq!(report.holes, vec![], "{context}");
    assert_eq!(report.end, next.contents.end(), "{context}");
    check(&mut world, log, &next.contents, report.end, context);
}

#[test]
fn a_log_that_is_cut_survives_a_power_loss_at_every_disk_request() {
    lose_power_everywhere(&config_of(0));
}

#[test]
fn so_does_one_whose_appends_go_through_the_journal() {
    lose_power_everywhere(&StoreConfig {
        journal_logs_min: 1,
        ..config_of(0)
    });
}

#[test]
fn the_epoch_before_the_log_start_stays_known() {
    let mut replica = Replica::new(config_of(0));
    for epoch in 1..=3 {
        replica.begin_epoch(Epoch(epoch));
        assert!(replica.append(&Batch::of(1, 100)));
        replica.world.settle();
    }
    replica.commit(Offset(2));
    replica.delete_records(Offset(2));
    replica.world.outlast_removals();
    assert_eq!(
        replica.world.store.epoch_end(replica.log, Epoch(2)),
        Some((Epoch(2), Offset(2)))
    );
}

fn lose_power_everywhere(config: &StoreConfig) {
    let (mut losses, mut during_cuts, mut cuts) = (0, 0, 0);
    for seed in 0..SEEDS {
        let mut prng = Prng::new(seed);
        let mut replica = Replica::new(config.clone());
        for step in 0..STEPS {
            replica.step(&mut prng);
            for _ in 0..prng.below(6).min(replica.world.pending.len() as u64) {
                let keep = [Keep::All, Keep::Nothing, Keep::Some(1), Keep::Marks];
                let keep = keep[prng.below(4) as usize];
                let context = format!("seed {seed} step {step} {keep:?}");
                lose_power(&replica, keep, &mut prng, &context);
                losses += 1;
                during_cuts += usize::from(!replica.after_cut.is_empty());
                let pending = replica.world.pending.len() as u64;
                if pending > 0 {
                    replica.world.execute(prng.below(pending) as usize);
                }
                replica.take_events();
            }
        }
        cuts += replica.cuts;
    }
    let counts = format!("{losses} power losses, {during_cuts} during a cut, {cuts} cuts");
    assert!(losses > 1000 && during_cuts > 200 && cuts > 20, "{counts}");
}

/// The ledger of the core that owned the partition before says that the log is longer.
#[test]
fn a_restart_after_a_truncation_with_two_and_four_cores_finds_no_hole() {
    let mut replica = Replica::new(config_of(0));
    replica.begin_epoch(Epoch(1));
    for at in 0..40 {
        assert!(replica.append(&Batch::of(1, 900).at(at)));
        replica.world.settle();
    }
    let mut expected = replica.contents.clone();
    let mut disk = replica.world.disk;
    for (core, cores) in [(1, 2), (3, 4), (0, 2), (2, 4)] {
        let (world, log, report) = recover(disk, core, cores);
        assert_eq!(report.holes, vec![], "core {core} of {cores}");
        assert_eq!(report.end, expected.end(), "core {core} of {cores}");
        let mut now = Replica {
            world,
            log,
            contents: expected,
            after_cut: Vec::new(),
            planned_starts: Vec::new(),
            cuts: 0,
        };
        now.truncate(Offset(report.end.0 - 9), Epoch(1));
        while !now.after_cut.is_empty() {
            now.world.settle();
            now.take_events();
        }
        expected = now.contents;
        disk = now.world.disk;
        disk.crash(Keep::All);
    }
    let (mut world, log, _) = recover(disk, 0, 1);
    check(&mut world, log, &expected, expected.end(), "at last");
    assert_eq!(expected.end(), Offset(4));
    let paths = world.disk.paths(&directory(0));
    let segments = paths.iter().filter(|path| path.ends_with(".log"));
    assert_eq!(segments.count(), 1, "{paths:?}");
}
