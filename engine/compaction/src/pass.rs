//! One pass over one log.
//!
//! 1. **Map** each key of the dirty range to its last offset, until the map is full.
//! 2. **Filter** the generation and that range into a draft. If the disk could not take all of the input, a
//!    dry run measures the output first. If that does not fit either, the range is halved.
//! 3. **Swap**: the draft becomes the generation, once the followers have the range.

use highwater_base::disk::{DiskError, DiskRequest};
use highwater_base::mutants::mutant;
use highwater_base::{BatchHeader, BufferSlice, Epoch, GenerationId, Now, Offset, Timestamp};
use highwater_store::generation::{DraftError, DraftState, GenerationWriter};
use highwater_store::{Hole, LogId, Store};
use highwater_wire::record_stream::StreamError;

use crate::aborted::Aborted;
use crate::backlog::Speed;
use crate::filter::{Filter, Rules};
use crate::key_map::KeyMap;
use crate::policy::SMALL_BYTES;
use crate::reader::{Absent, Next, Reader};
use crate::{Budget, Host};

/// The cost of allocating or freeing a page of the map.
pub(crate) const PAGE_COST: usize = 30_000;
/// A read fails while the store finds out what is corrupt, so it is tried this often.
const READ_TRIES_MAX: u32 = 20;
/// So long a swap waits for followers that lack the range, which would otherwise be reset.
const FOLLOWER_WAIT_MS: u64 = 2_000;

/// Why a pass has ended without a result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("the disk needs {} MiB more free space", .0.div_ceil(1 << 20))]
    NoSpace(u64),
    #[error("records are corrupt from offset {0} on")]
    Hole(Offset),
    #[error("the batch at offset {0} cannot be decoded: {1}")]
    Undecodable(i64, String),
    #[error("{0}")]
    Disk(String),
    #[error("internal error: the map has {0} keys, but {1} were written")]
    Mismatch(usize, usize),
    /// The log has changed under the pass. That is no fault, and the next look starts over.
    #[error("the partition has changed")]
    Outdated,
}

impl From<DraftError> for Obstacle {
    fn from(error: DraftError) -> Obstacle {
        match error {
            DraftError::Busy => Obstacle::Outdated,
            DraftError::NoSpace(bytes) => Obstacle::NoSpace(bytes),
            DraftError::Disk(_) => Obstacle::Disk(error.to_string()),
        }
    }
}

fn undecodable(header: &BatchHeader) -> impl Fn(StreamError) -> Obstacle + use<> {
    let offset = header.base_offset;
    move |error| Obstacle::Undecodable(offset, error.to_string())
}

/// What a pass is to do.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    pub log: LogId,
    /// The end of a committed batch.
    pub upto: Offset,
    pub youngest_ms: Timestamp,
    pub purge_below: Offset,
    pub accepts_loss: bool,
    /// It makes a new generation even if it finds no dirty record.
    pub rewrites: bool,
    pub counter: u32,
    pub keys_max: usize,
    /// The disk is filling up, so the pass gets the greatest share of the core.
    pub is_urgent: bool,
    pub began_ns: u64,
    /// Two words of the map's secret, and the nonce.
    pub random: [u64; 3],
}

/// What a call has come to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    GoesOn,
    /// For the disk, the store or the followers.
    Waits,
    Done,
}

#[derive(Debug)]
enum Phase {
    Mapping,
    /// Counts the bytes of the output.
    Measuring(u64),
    Filtering(Box<GenerationWriter>),
    /// The draft is being finished. It waits for followers until this time.
    Syncing(u64),
    Swapping,
}

#[derive(Debug)]
pub(crate) struct Pass {
    pub plan: Plan,
    /// The only holes that it may drop, if the log has peers.
    accepted_holes: Option<Vec<Hole>>,
    former: Option<GenerationId>,
    /// Of the draft, once there is one.
    pub id: Option<GenerationId>,
    phase: Phase,
    pub map: KeyMap,
    reader: Reader,
    filter: Filter,
    rules: Rules,
    aborted: Aborted,
    /// The last batch that was mapped is dropped. A generation ends with a record or a marker, before it.
    ends_with_dropped: bool,
    /// The range has ended early for want of memory or space, so another pass has to follow.
    pub has_more: bool,
    /// The range has ended early at a batch that is younger than the minimum lag.
    pub has_young: bool,
    /// Of the batches that were mapped, and their limit.
    dirty_bytes: u64,
    dirty_bytes_max: u64,
    pub speed: Speed,
    pub read_bytes: u64,
    pub written_bytes: u64,
}

impl Pass {
    pub fn new(store: &Store, plan: Plan, accepted_holes: Option<Vec<Hole>>) -> Pass {
        let (from, former) = (store.live_start(plan.log), store.generation_id(plan.log));
        let offsets = usize::try_from(plan.upto.0 - from.0).unwrap_or(0);
        // A table that is half empty is faster.
        let keys = offsets.saturating_mul(2).min(plan.keys_max);
        let epoch = former
            .and_then(|id| store.manifest(plan.log, id).ok())
            .map(|it| Epoch(it.epoch));
        let first_epoch = store.epochs(plan.log).first().map(|it| it.0);
        Pass {
            plan,
            accepted_holes,
            former,
            id: None,
            phase: Phase::Mapping,
            map: KeyMap::new([plan.random[0], plan.random[1]], from, keys),
            reader: Reader::new(from, plan.upto.max(from)),
            filter: Filter::default(),
            rules: Rules {
                start: store.log_start(plan.log),
                base: from,
                purge_below: plan.purge_below.min(from),
                epoch: epoch.or(first_epoch).unwrap_or_default(),
                accepts_loss: plan.accepts_loss,
            },
            aborted: Aborted::upto(store, plan.log, plan.upto),
            ends_with_dropped: false,
            has_more: false,
            has_young: false,
            dirty_bytes: 0,
            dirty_bytes_max: u64::MAX,
            speed: Speed::default(),
            read_bytes: 0,
            written_bytes: 0,
        }
    }

    /// How far it is, in percent: mapping counts as a third.
    pub fn percent(&self) -> u8 {
        let share = |from: Offset| {
            let (done, all) = (self.reader.next.0 - from.0, self.reader.end.0 - from.0);
            (i128::from(done.min(all)) * 33 / i128::from(all.max(1))) as u8
        };
        match self.phase {
            Phase::Mapping => share(self.map.from()),
            Phase::Measuring(_) => 33,
            Phase::Filtering(_) => 33 + 2 * share(self.rules.start),
            Phase::Syncing(_) | Phase::Swapping => 99,
        }
    }

    /// Whether nothing can stop it any more.
    pub fn is_swapping(&self) -> bool {
        matches!(self.phase, Phase::Swapping)
    }

    /// Reads ahead. Returns whether it has begun a read of the disk.
    pub fn fetch(&mut self, store: &mut Store, disk: &mut Vec<DiskRequest>) -> bool {
        self.reader.fetch(store, self.plan.log, disk)
    }

    pub fn has_input(&self) -> bool {
        self.reader.has_input()
    }

    pub fn take_read(&mut self, result: Result<BufferSlice, DiskError>) {
        self.reader.take(result);
    }

    /// Works until the budget is spent. `is_reading`: a read is under way.
    pub fn step(
        &mut self,
        now: Now,
        (store, host): (&mut Store, &dyn Host),
        is_reading: bool,
        budget: &mut Budget,
    ) -> Result<Step, Obstacle> {
        let log = self.plan.log;
        if self.is_swapping() {
            let is_marking = self.id.and_then(|id| store.draft_state(log, id)).is_some();
            return Ok(if is_marking { Step::Waits } else { Step::Done });
        } else if store.generation_id(log) != self.former {
            return Err(Obstacle::Outdated);
        } else if let Some((READ_TRIES_MAX.., error)) = self.reader.failures {
            return Err(Obstacle::Disk(format!("the log cannot be read: {error}")));
        }
        let state = self
            .id
            .map(|id| store.draft_state(log, id).ok_or(Obstacle::Outdated))
            .transpose()?;
        match (&self.phase, state) {
            (_, Some(DraftState::Failed(error))) => Err(error.into()),
            (Phase::Mapping, _) => match self.map_on(store, budget)? {
                // The filter has a reader of its own, which must not get this one's bytes.
                Step::Done if is_reading => Ok(Step::Waits),
                Step::Done => self.end_mapping(store),
                step => Ok(step),
            },
            (Phase::Measuring(_), _) => match self.filter_on(store, budget)? {
                Step::Done if is_reading => Ok(Step::Waits),
                Step::Done => self.end_measuring(store),
                step => Ok(step),
            },
            (Phase::Filtering(_), Some(DraftState::Open)) => match self.filter_on(store, budget)? {
                Step::Done => self.end_filtering(now, store),
                step => Ok(step),
            },
            (&Phase::Syncing(until_ns), Some(DraftState::Ready)) => {
                let may_swap = now.reached(until_ns) || host.is_replicated(log, self.rules.base);
                if may_swap && store.adopt_draft(log) {
                    self.phase = Phase::Swapping;
                }
                Ok(Step::Waits)
            }
            _ => Ok(Step::Waits),
        }
    }

    fn absent(&self, store: &Store) -> Absent {
        let mut holes = Vec::new();
        if self.plan.accepts_loss || mutant("K02") {
            holes = store.all_holes(self.plan.log);
        }
        // A hole that is new or has grown ends the pass, and so a repair gets its chance.
        if let Some(accepted) = self.accepted_holes.as_ref().filter(|_| !mutant("K41")) {
            holes.retain(|hole| {
                accepted
                    .iter()
                    .any(|it| it.from <= hole.from && hole.to <= it.to)
            });
        }
        Absent {
            log_start: store.log_start(self.plan.log),
            holes,
        }
    }

    fn map_on(&mut self, store: &Store, budget: &mut Budget) -> Result<Step, Obstacle> {
        let absent = self.absent(store);
        while budget.lasts() {
            if self.map.grow() {
                budget.spend(PAGE_COST);
                continue;
            }
            let is_first = self.dirty_bytes == 0;
            let (header, batch) = match self.reader.peek(&absent) {
                Next::Batch(header, batch) if self.aborted.drops(&header) => {
                    budget.spend(batch.len() / 8);
                    // The smallest batches of a gap have no record that could be stretched.
                    let may_end = header.is_control() && header.record_count > 0 && !mutant("K30");
                    let is_young = header.max_timestamp > self.plan.youngest_ms;
                    self.has_young |= is_young;
                    self.advance_mapping(&header, may_end && !is_young);
                    continue;
                }
                Next::Batch(header, batch) => (header, batch),
                Next::Hole(offset) => return Err(Obstacle::Hole(offset)),
                Next::Waiting => return Ok(Step::Waits),
                Next::End if self.ends_with_dropped && absent.holes.is_empty() => {
                    return Ok(Step::Done);
                }
                Next::End => {
                    self.rules.base = self.reader.end;
                    return Ok(Step::Done);
                }
            };
            if self.filter.is_between_batches() {
                let records = header.record_count as usize;
                let fits = self.map.has_room(records, header.next_offset());
                let bytes = self.dirty_bytes + batch.len() as u64;
                let is_young = header.max_timestamp > self.plan.youngest_ms;
                if is_young || !is_first && (!fits || bytes > self.dirty_bytes_max) {
                    self.has_young |= is_young;
                    (self.has_more, self.reader.end) = (!is_young, self.rules.base);
                    continue;
                } else if !fits {
                    let from = self.map.from().max(Offset(header.base_offset));
                    self.map =
                        KeyMap::new([self.plan.random[0], self.plan.random[1]], from, records);
                    continue;
                }
            }
            let mapped = self
                .filter
                .map((&header, batch), (&mut self.map, &self.rules), budget);
            if mapped.map_err(undecodable(&header))? {
                self.dirty_bytes += batch.len() as u64;
                self.advance_mapping(&header, true);
            }
        }
        Ok(Step::GoesOn)
    }

    /// A batch is mapped or dropped. `may_end`: the generation can end with it.
    fn advance_mapping(&mut self, header: &BatchHeader, may_end: bool) {
        if may_end {
            self.rules.base = header.next_offset();
            self.rules.epoch = Epoch(header.partition_leader_epoch as u32);
        }
        self.ends_with_dropped = !may_end;
        self.speed.bytes += header.total_bytes() as u64;
        self.reader.advance(header);
    }

    fn clean_bytes(&self, store: &Store) -> u64 {
        store
            .generation(self.plan.log)
            .map_or(0, |it| it.data_bytes)
    }

    fn end_mapping(&mut self, store: &mut Store) -> Result<Step, Obstacle> {
        let (log, base) = (self.plan.log, self.rules.base);
        self.rules.start = store.log_start(log);
        if base <= self.rules.start || base <= store.live_start(log) && !self.plan.rewrites {
            return Ok(Step::Done);
        }
        let bytes = with_slack(self.clean_bytes(store) + self.dirty_bytes);
        if bytes <= store.draft_space().spare_bytes {
            return self.begin_draft(store, bytes);
        }
        Ok(self.begin_output(Phase::Measuring(0)))
    }

    fn end_measuring(&mut self, store: &mut Store) -> Result<Step, Obstacle> {
        let Phase::Measuring(bytes) = self.phase else {
            unreachable!("the caller has seen the phase");
        };
        let dirty_bytes = self.dirty_bytes.min(self.dirty_bytes_max);
        let may_shrink = dirty_bytes > SMALL_BYTES
            && self.clean_bytes(store) < store.draft_space().reclaiming_bytes;
        match self.begin_draft(store, with_slack(bytes)) {
            Err(Obstacle::NoSpace(_)) if may_shrink => {
                *self = Pass::new(store, self.plan, self.accepted_holes.take());
                self.dirty_bytes_max = dirty_bytes / 2;
                Ok(Step::GoesOn)
            }
            result => result,
        }
    }

    fn begin_draft(&mut self, store: &mut Store, bytes: u64) -> Result<Step, Obstacle> {
        let id = GenerationId {
            base: self.rules.base,
            counter: if mutant("K19") { 1 } else { self.plan.counter },
            nonce: if mutant("K19") {
                0
            } else {
                self.plan.random[2] as u32
            },
        };
        let writer = GenerationWriter::begin(store, self.plan.log, (id, self.rules.epoch), bytes)?;
        self.id = Some(id);
        Ok(self.begin_output(Phase::Filtering(Box::new(writer))))
    }

    fn begin_output(&mut self, phase: Phase) -> Step {
        self.phase = phase;
        self.reader = Reader::new(self.rules.start, self.rules.base);
        self.filter.begin_output(self.rules.start);
        Step::GoesOn
    }

    fn filter_on(&mut self, store: &mut Store, budget: &mut Budget) -> Result<Step, Obstacle> {
        let absent = self.absent(store);
        let mut sink = |header: &BatchHeader, batch: &[u8]| match &mut self.phase {
            Phase::Measuring(bytes) => *bytes += batch.len() as u64,
            Phase::Filtering(writer) => {
                self.written_bytes += batch.len() as u64;
                writer.append(store, header, batch);
            }
            Phase::Mapping | Phase::Syncing(_) | Phase::Swapping => {
                unreachable!("it has no output")
            }
        };
        let is_last_marker =
            |it: &BatchHeader| it.is_control() && it.next_offset() == self.rules.base;
        loop {
            let (header, batch) = match self.reader.peek(&absent) {
                _ if !budget.lasts() => return Ok(Step::GoesOn),
                Next::Batch(header, batch)
                    if self.aborted.drops(&header) && !is_last_marker(&header) =>
                {
                    budget.spend(batch.len() / 8);
                    self.reader.advance(&header);
                    continue;
                }

                Next::Batch(header, batch) => (header, batch),
                Next::Hole(offset) => return Err(Obstacle::Hole(offset)),
                Next::Waiting => return Ok(Step::Waits),
                Next::End => break,
            };
            let filtered = self.filter.filter(
                (&header, batch),
                (&self.map, &self.rules),
                budget,
                &mut sink,
            );
            if filtered.map_err(undecodable(&header))? {
                self.read_bytes += batch.len() as u64;
                self.reader.advance(&header);
            }
        }
        self.filter.finish(&self.rules, &mut sink);
        Ok(Step::Done)
    }

    fn end_filtering(&mut self, now: Now, store: &mut Store) -> Result<Step, Obstacle> {
        let start = store.log_start(self.plan.log);
        if start >= self.rules.base {
            return Err(Obstacle::Outdated);
        }
        // A fault here would reach all replicas with valid checksums.
        if self.filter.mapped != self.map.keys() {
            return Err(match start > self.map.from() || self.plan.accepts_loss {
                true => Obstacle::Outdated,
                false => Obstacle::Mismatch(self.map.keys(), self.filter.mapped),
            });
        }
        self.speed.took_ns = now.monotonic_ns - self.plan.began_ns;
        let syncing = Phase::Syncing(now.plus_ms(FOLLOWER_WAIT_MS));
        if let Phase::Filtering(writer) = std::mem::replace(&mut self.phase, syncing) {
            writer.finish(store, self.filter.has_tombstones);
        }
        Ok(Step::Waits)
    }
}

/// Longer offset deltas and padding can make the output a little larger than the input.
fn with_slack(bytes: u64) -> u64 {
    bytes + bytes / 32 + (16 << 10)
}
