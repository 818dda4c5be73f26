//! All records before the last segment are deleted, and corruption has emptied that segment.

use highwater_base::CoreId;
use highwater_base::record_batch::ATTRIBUTE_TRANSACTIONAL;
use highwater_base::transaction::{Marker, Outcome, ProducerEpoch};
use highwater_store::{Mark, MarksLedger};

use super::*;

/// It has written nothing in [`whole`].
const PRODUCER: i64 = 9;

/// Commits the whole log, and deletes its records before `start`. Returns a replica that has all.
fn delete_before(world: &mut World, log: LogId, start: i64) -> Peer {
    world.settle();
    commit(world, log, world.store.log_end(log).0);
    let peer = peer_of(world, log);
    let deleted = world.store.delete_records(log, Offset(start));
    deleted.expect("it is committed");
    world.outlast_removals();
    peer
}

fn empty_last_segment(world: &mut World) {
    // The others are prepared ahead, and have no offset in their names.
    let last = segments(world)
        .into_iter()
        .rfind(|path| path.contains("/000"));
    let last = last.expect("it has a segment");
    world.disk.damage(&last, |bytes| bytes[BLOCK..].fill(0));
}

/// Replaces the marks with ones that know only the first so many epochs.
fn lose_epoch_marks(world: &mut World, kept: usize) {
    let image = LedgerImage::read(&world.disk).expect("it is intact");
    let key = *image.keys().next().expect("one partition");
    let marks = image.get(&key).expect("it is listed");
    world.disk.remove("marks").expect("removed");

    let empty = LedgerImage::read(&world.disk).expect("there is nothing");
    let mut ledger =
        MarksLedger::create(&mut world.disk, CoreId(0), &empty, |_| true).expect("room");
    for (epoch, start) in [(Epoch(0), Offset(0))].into_iter().take(kept) {
        ledger.record(Mark::Epoch { key, epoch, start });
    }
    ledger.record(Mark::Progress {
        key,
        epoch: Epoch(3),
        position: marks.position,
        persisted_end: marks.persisted_end,
        high_watermark: marks.high_watermark,
    });
    let offset = marks.log_start;
    ledger.record(Mark::LogStart { key, offset });

    let mut requests = Vec::new();
    ledger.attach(&mut requests);
    let _ = ledger.flush(true, &mut requests);
    for request in &requests {
        world.disk.issued(request);
        let _ = world.disk.execute(request);
    }
}

#[test]
fn a_removed_segment_leaves_its_epoch_if_the_marks_have_lost_it() {
    for kept_epochs in [0, 1] {
        let (mut world, log, _) = whole();
        let peer = delete_before(&mut world, log, END - 4);
        empty_last_segment(&mut world);
        lose_epoch_marks(&mut world, kept_epochs);

        // `restart` would begin an epoch.
        let image = world.restart(test_config(), Keep::All);
        let recovered = world
            .store
            .recover(&mut world.disk, replica(), &image, world.now);
        let (log, _) = recovered.expect("recovers");
        assert_eq!(world.store.last_epoch(log), Some(Epoch(3)));
        world.settle();
        repair(&mut world, log, &peer, 7);
        assert_eq!(world.consume(log, END - 4, 10_000).len(), 2);
    }
}

#[test]
fn a_repair_replays_the_transactions_that_a_dropped_snapshot_had_covered() {
    let (mut world, log, _) = whole();
    let mut record = Batch::of(1, 10).by_producer(PRODUCER, 0, 0).bytes();
    let mut header = BatchHeader::parse(&record).expect("a batch");
    header.attributes |= ATTRIBUTE_TRANSACTIONAL;
    let _ = header.seal(&mut record);
    let abort = Marker {
        producer: ProducerEpoch::new(PRODUCER, 0),
        outcome: Outcome::Abort,
        coordinator_epoch: 0,
    };
    for batch in [&record[..], &abort.encode(0).1] {
        let header = BatchHeader::parse(batch).expect("a batch");
        let appended = world.store.append(log, world.now, &header, batch, None);
        appended.expect("room");
    }
    let peer = delete_before(&mut world, log, END - 4);
    // A clean stop saves a snapshot at the log end, beside the last segment.
    world.shutdown();
    empty_last_segment(&mut world);

    let log = restart(&mut world, Keep::All);
    repair(&mut world, log, &peer, 7);
    let aborted = world.store.aborted_in(log, Offset(END), Offset(END + 2));
    let aborted = Vec::from_iter(aborted.map(|it| (it.producer_id, it.first_offset)));
    assert_eq!(aborted, [(PRODUCER, END)]);
}
