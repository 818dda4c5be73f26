//! Recovery over a damaged data directory. The input says what was written, how the process ended,
//! and what became of the files; whatever it is, recovery ends with a log or an error, the log can be
//! read, appended to and recovered again, and nothing is served that was not appended: records hold
//! whole batches, which must never be taken for batches of the log.

#![no_main]

#[path = "../../engine/store/tests/support/mod.rs"]
mod support;

use std::collections::BTreeSet;

use highwater_base::disk::BootDisk;
use highwater_base::{BatchHeader, Offset};
use highwater_store::{
    AppendError, Appended, LedgerImage, LogConfig, LogId, MarksLedger, Store, StoreConfig,
};
use libfuzzer_sys::fuzz_target;
use support::disk::{Keep, SimDisk};
use support::{Batch, World, spec, test_config};

/// Hands out the input's bytes; zeros when they are used up.
struct Input<'a>(&'a [u8]);

impl Input<'_> {
    fn byte(&mut self) -> u8 {
        let Some((first, rest)) = self.0.split_first() else {
            return 0;
        };
        self.0 = rest;
        *first
    }

    fn number(&mut self) -> usize {
        usize::from(self.byte()) << 8 | usize::from(self.byte())
    }
}

fn log_config() -> LogConfig {
    LogConfig {
        segment_bytes: 48 << 10,
        ..LogConfig::default()
    }
}

fn damage(disk: &mut SimDisk, input: &mut Input<'_>) {
    for _ in 0..8 {
        let paths = disk.paths("");
        if input.0.is_empty() || paths.is_empty() {
            return;
        }
        let path = &paths[usize::from(input.byte()) % paths.len()];
        let operation = input.byte();
        let at = input.number();
        let value = input.byte();
        if operation.is_multiple_of(8) {
            disk.remove(path).expect("it is there");
            continue;
        }
        disk.damage(path, |bytes| {
            // Most of what matters is near the front, or near the end of the data.
            let near = at % bytes.len().max(1);
            let block = (at % 64 * 512 + usize::from(value)) % bytes.len().max(1);
            match operation % 8 {
                1 => bytes.truncate(near),
                2 => bytes.extend(std::iter::repeat_n(value, at)),
                3 => bytes[near..].fill(0),
                4 => bytes
                    .iter_mut()
                    .skip(block)
                    .take(512)
                    .for_each(|byte| *byte = 0),
                5 => bytes
                    .iter_mut()
                    .skip(near)
                    .take(4)
                    .for_each(|byte| *byte = 0xff),
                _ => {
                    if let Some(byte) = bytes.get_mut(near) {
                        *byte ^= value.max(1);
                    }
                }
            }
        });
    }
}

/// A new process on the directory; `None` where its marks are refused.
fn open(disk: &mut SimDisk, config: StoreConfig) -> Option<(Store, LedgerImage)> {
    let mut image = LedgerImage::read(disk).ok()?;
    image.begin_run(image.newest_run() + 1);
    let ledger = MarksLedger::create(disk, config.core, &image, |_| true).ok()?;
    Some((Store::new(config, support::CLUSTER, ledger), image))
}

/// Where batches inside records claim to be, by one byte of the input: none, or one or two of these
/// distances from the end of the log.
fn planted(choice: u8, end: i64) -> Vec<i64> {
    const DISTANCES: [i64; 8] = [-5, -1, 0, 1, 2, 3, 40, 1_000_000_000_000];
    let at = |three_bits: u8| (end + DISTANCES[usize::from(three_bits & 7)]).max(0);
    match choice >> 6 {
        0 => Vec::new(),
        1 => vec![at(choice)],
        _ => vec![at(choice), at(choice >> 3)],
    }
}

/// Checksums of what was appended: they tell a batch from one inside a record.
#[derive(Default)]
struct Model(BTreeSet<u32>);

impl Model {
    fn append(
        &mut self,
        world: &mut World,
        log: LogId,
        batch: &Batch,
    ) -> Result<Appended, AppendError> {
        let header = BatchHeader::parse(&batch.bytes()).expect("a valid batch");
        self.0.insert(header.crc);
        world.append(log, batch)
    }

    /// Whether every batch that is served was appended.
    fn has(&self, served: &[BatchHeader]) -> bool {
        served.iter().all(|header| self.0.contains(&header.crc))
    }
}

fuzz_target!(|bytes: &[u8]| {
    let mut input = Input(bytes);
    let mut model = Model::default();
    let config = test_config();
    let mut world = World::new(config.clone());
    let log = world.create(spec(0, log_config()));
    for _ in 0..input.byte() % 12 {
        let payload = 64 * usize::from(input.byte());
        let mut batch = Batch::of(1 + i32::from(input.byte() % 4), payload);
        batch.seed = u64::from(input.byte());
        let end = world.store.committed_end(log);
        batch.planted = planted(input.byte(), end.0);
        let _ = model.append(&mut world, log, &batch);
        world.settle();
    }
    match input.byte() % 3 {
        0 => world.shutdown(),
        1 => {}
        _ => {
            let _ = model.append(&mut world, log, &Batch::of(2, 3000));
            world.write_without_flush();
        }
    }
    world.pending.clear();
    world.events.clear();
    world.disk.crash(Keep::Some(u64::from(input.byte())));
    damage(&mut world.disk, &mut input);

    for _ in 0..2 {
        let Some((store, image)) = open(&mut world.disk, config.clone()) else {
            return;
        };
        world.store = store;
        let Ok((log, _)) = world.recover(&image, spec(0, log_config())) else {
            return;
        };
        world.settle();
        let end = world.store.committed_end(log);
        let mut offset = world.store.log_start(log);
        assert!(offset <= end);
        while offset < end {
            let Ok((outcome, served)) = world.read(log, offset.0, 8000, true) else {
                // A hole; what lies behind it is readable again.
                offset = Offset(offset.0 + 1);
                continue;
            };
            assert!(model.has(&served), "served and never appended: {served:?}");
            if outcome.next_offset <= offset {
                break;
            }
            offset = outcome.next_offset;
        }
        let _ = model.append(&mut world, log, &Batch::of(1, 500));
        world.settle();
        world.pending.clear();
        world.events.clear();
        world.disk.crash(Keep::Nothing);
    }
});
