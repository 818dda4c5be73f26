//! The scrubber: reads everything that is stored, piece by piece, so that rot is found before a
//! consumer is, and declares what it finds.
//!
//! A pass goes over all logs in the order of their keys, first over their sealed segments, then over
//! what is durable of their last ones. Each stretch is read by direct I/O, behind everything else
//! that the core reads and writes, and checked like one that a reader waits for (`check`): the header
//! block against the file's name, the chain of headers, every CRC. Passes follow each other at an
//! interval; one that was asked for begins at once. How far a pass is, is saved now and then and at a
//! clean stop, so that the next process goes on there.
//!
//! It owns no clock and no pace of the device: so many bytes a second, one stretch at a time. The cores
//! that are scrubbing share that rate, so the last one of them has all of it.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use highwater_base::disk::{BootDisk, DiskOperation};
use highwater_base::{CoreId, Now, Offset, PartitionIndex, Timestamp, TopicId};

use crate::PartitionKey;
use crate::checkpoint::read_whole;
use crate::log::LogId;
use crate::scrub_sidecars::SidecarRead;
use crate::shutdown::Shutdown;
use crate::sidecar::{frame, unframe};
use crate::store::Store;
use crate::stretch::Stretch;
use crate::tokens::{TokenKind, token};

/// Directory of the files that say how far each core is.
pub const DIRECTORY: &str = "scrub";
const MAGIC: [u8; 8] = *b"HWSCRUB1";
/// Bytes of such a file at most.
const IMAGE_BYTES_MAX: u64 = 4096;
/// How often a pass under way is saved.
const SAVE_INTERVAL_MS: u64 = 5 * 60 * 1000;
/// Logs looked at for the next stretch at once.
const LOGS_PER_STEP_MAX: usize = 256;
/// When there is nothing to do, the time of the next pass is looked at this often.
const IDLE_MS: u64 = 1000;
/// What a late tick owes the pace is made up for, up to this.
const CREDIT_NS: u64 = 100_000_000;

/// Settings of the scrubber.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrubConfig {
    /// 0 turns it off.
    pub bytes_per_second: u64,
    /// From the beginning of one pass to that of the next; 0 for none unless asked for.
    pub interval_ms: i64,
}

/// What a pass reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Sealed,
    Active,
}

/// A part of a partition. A repair reopens the generation under another id, so a pass names it by its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    GenerationOf(LogId),
    Live(LogId),
}

/// A pass under way.
#[derive(Debug)]
struct Pass {
    /// The logs there were when it began or was resumed, by key.
    logs: Vec<(PartitionKey, Part)>,
    /// The ids that are not in `logs` yet. Nothing is read until all are.
    unlisted: Range<u32>,
    /// Where the pass continues then.
    resumed: Option<Image>,
    /// Which of the logs, and the first offset of it that was not read.
    at: usize,
    offset: Offset,
    phase: Phase,
}

/// What the scrubber has done, for whoever watches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrubProgress {
    /// Bytes it has read since the process began.
    pub bytes: u64,
    /// Holes it declared.
    pub holes: u64,
    /// Passes that ended.
    pub passes: u64,
    /// A pass is under way.
    pub running: bool,
    /// When the last pass that ended began, as time of day; 0 when none is known.
    pub last_pass_began_ms: Timestamp,
    /// Logs of the pass under way, in both of its phases, and those that are done.
    pub logs: u64,
    pub logs_done: u64,
}

/// The scrubber of one core.
#[derive(Debug, Default)]
pub(crate) struct Scrub {
    config: ScrubConfig,
    pass: Option<Pass>,
    /// When the pass under way began, else the last one.
    began_ms: Timestamp,
    /// A pass that began before this is not enough.
    wanted_ms: Timestamp,
    next_at_ns: u64,
    /// The time until which the reads of all cores have used up the rate.
    schedule_ns: Arc<AtomicU64>,
    save_at_ns: u64,
    in_flight: bool,
    /// That read is for a comparison, and no part of a pass.
    is_comparing: bool,
    pub sidecar: Option<SidecarRead>,
    progress: ScrubProgress,
    /// Where the process before this one was.
    resumes: Option<Image>,
}

/// How far a core is, as it is saved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
struct Image {
    began_ms: i64,
    last_pass_began_ms: i64,
    /// The next fields say where the pass is; without one it has ended.
    running: bool,
    sealed_phase: bool,
    topic_id: [u8; 16],
    partition: i32,
    offset: i64,
}

impl Scrub {
    fn may_read(&self) -> bool {
        self.config.bytes_per_second > 0 && !self.in_flight && self.sidecar.is_none()
    }

    /// The pass under way. It lasts until its last read has ended.
    fn pass(&mut self) -> &mut Pass {
        self.pass.as_mut().expect("a pass is under way")
    }
}

fn path(core: CoreId) -> String {
    format!("{DIRECTORY}/core-{core}")
}

impl Store {
    /// Sets the scrubber's pace.
    pub fn set_scrub(&mut self, config: ScrubConfig) {
        self.scrub.config = config;
    }

    /// Makes the rate a limit for all stores that get the same `schedule_ns`, which starts at zero.
    pub fn share_scrub_rate(&mut self, schedule_ns: Arc<AtomicU64>) {
        self.scrub.schedule_ns = schedule_ns;
    }

    /// Reads how far the process before this one was. Without it a pass begins anew.
    pub fn resume_scrub(&mut self, boot: &dyn BootDisk) {
        let bytes = read_whole(boot, &path(self.config.core), IMAGE_BYTES_MAX);
        let payload = bytes.ok().and_then(|bytes| unframe(MAGIC, &bytes));
        let image = payload
            .and_then(|payload| rkyv::from_bytes::<Image, rkyv::rancor::Error>(&payload).ok());
        if let Some(image) = image {
            self.scrub.began_ms = image.began_ms;
            self.scrub.progress.last_pass_began_ms = image.last_pass_began_ms;
            self.scrub.resumes = Some(image).filter(|image| image.running);
        }
    }

    /// Everything is to be read once more, unless a pass began at this time of day or later. A request for
    /// an earlier time does not withdraw it.
    pub fn request_scrub(&mut self, wanted_ms: Timestamp) {
        self.scrub.wanted_ms = self.scrub.wanted_ms.max(wanted_ms);
        self.scrub.next_at_ns = 0;
    }

    /// What the scrubber has done.
    #[must_use]
    pub fn scrub_progress(&self) -> ScrubProgress {
        let pass = self.scrub.pass.as_ref();
        let phases = |pass: &Pass| pass.at as u64 + pass.logs.len() as u64 * pass.phase as u64;
        ScrubProgress {
            running: pass.is_some(),
            logs: pass.map_or(0, |pass| 2 * pass.logs.len() as u64),
            logs_done: pass.map_or(0, phases),
            ..self.scrub.progress
        }
    }

    /// When the scrubber wants the next tick.
    pub(crate) fn scrub_deadline_ns(&self) -> Option<u64> {
        let serving = self.shutdown == Shutdown::Serving;
        (self.scrub.may_read() && serving && self.logs.id_count() > 0)
            .then_some(self.scrub.next_at_ns)
    }

    /// Reads the next stretch, if it is time.
    pub(crate) fn step_scrub(&mut self, now: Now) {
        let scrub = &mut self.scrub;
        if !scrub.may_read() || self.shutdown != Shutdown::Serving || !now.reached(scrub.next_at_ns)
        {
            return;
        }
        let due_ns = scrub.next_at_ns;
        scrub.next_at_ns = now.plus_ms(IDLE_MS);
        let to_compare = self.stretch_to_compare(now);
        self.scrub.is_comparing = to_compare.is_some();
        if let Some(stretch) = to_compare {
            return self.read_for_scrub(now, due_ns, stretch);
        }
        if !self.has_pass(now) {
            return;
        }
        match self.next_stretch() {
            Next::Read(stretch) => self.read_for_scrub(now, due_ns, stretch),
            Next::LookOn => self.scrub.next_at_ns = now.monotonic_ns,
            Next::Ended => self.end_pass(now),
        }
    }

    /// Whether a pass is under way; one that is due begins.
    fn has_pass(&mut self, now: Now) -> bool {
        let scrub = &mut self.scrub;
        if let Some(image) = scrub.resumes.take() {
            self.begin_pass(now, Some(image));
            return true;
        }
        if scrub.began_ms > now.wall_ms.max(scrub.wanted_ms) {
            // The clock was set back. Otherwise the last pass would answer every request until then.
            scrub.began_ms = 0;
        }
        let interval_ms = scrub.config.interval_ms;
        let next_ms = scrub.began_ms.saturating_add(interval_ms);
        let is_due = interval_ms > 0 && (scrub.began_ms == 0 || now.wall_ms >= next_ms);
        let is_wanted = scrub.began_ms < scrub.wanted_ms;
        if is_wanted || (is_due && scrub.pass.is_none()) {
            scrub.began_ms = now.wall_ms.max(scrub.wanted_ms);
            self.begin_pass(now, None);
        }
        self.scrub.pass.is_some()
    }

    fn begin_pass(&mut self, now: Now, resumed: Option<Image>) {
        self.scrub.pass = Some(Pass {
            logs: Vec::with_capacity(self.logs.id_count()),
            unlisted: 0..self.logs.id_count() as u32,
            resumed,
            at: 0,
            offset: Offset::ZERO,
            phase: Phase::Sealed,
        });
        self.scrub.save_at_ns = now.plus_ms(SAVE_INTERVAL_MS);
    }

    /// Adds some logs to the list of the pass. Returns whether the list is complete.
    fn list_logs(&mut self) -> bool {
        let mut pass = self.scrub.pass.take().expect("a pass is under way");
        for id in pass.unlisted.by_ref().take(LOGS_PER_STEP_MAX).map(LogId) {
            if self.logs.is_live(id) && self.logs[id].generation_of.is_none() {
                let key = self.logs[id].key;
                pass.logs
                    .extend(self.sealed_log(id).map(|_| (key, Part::GenerationOf(id))));
                pass.logs.push((key, Part::Live(id)));
            }
        }
        // The stable sort only merges the new logs into those that are sorted.
        pass.logs.sort();

        let is_complete = pass.unlisted.is_empty();
        if let Some(image) = pass.resumed.take_if(|_| is_complete) {
            let key = PartitionKey {
                topic_id: TopicId(image.topic_id),
                partition: PartitionIndex(image.partition),
            };
            pass.at = pass.logs.partition_point(|(known, _)| *known < key);
            if pass
                .logs
                .get(pass.at)
                .is_some_and(|(known, _)| *known == key)
            {
                pass.offset = Offset(image.offset);
            }
            if !image.sealed_phase {
                pass.phase = Phase::Active;
            }
        }
        self.scrub.pass = Some(pass);
        is_complete
    }

    /// What to read next.
    fn next_stretch(&mut self) -> Next {
        if !self.scrub.pass().unlisted.is_empty() && !self.list_logs() {
            return Next::LookOn;
        }

        for _ in 0..LOGS_PER_STEP_MAX {
            let pass = self.scrub.pass();
            let Some(&(key, part)) = pass.logs.get(pass.at) else {
                if pass.phase == Phase::Active {
                    return Next::Ended;
                }
                (pass.phase, pass.at, pass.offset) = (Phase::Active, 0, Offset::ZERO);
                continue;
            };
            let (phase, offset) = (pass.phase, pass.offset);
            // It may have been dropped, and its id be another's.
            let log = match part {
                Part::GenerationOf(log) | Part::Live(log) if self.key(log) != Some(key) => None,
                Part::GenerationOf(log) => self.sealed_log(log),
                Part::Live(log) => Some(log),
            };
            if let Some(stretch) = log.and_then(|log| self.scrub_stretch(log, offset, phase)) {
                return Next::Read(stretch);
            }
            let pass = self.scrub.pass();
            (pass.at, pass.offset) = (pass.at + 1, Offset::ZERO);
        }
        Next::LookOn
    }

    /// The next stretch of a log from `offset` on, outside of holes.
    fn scrub_stretch(&self, log: LogId, offset: Offset, phase: Phase) -> Option<Stretch> {
        let state = &self.logs[log];
        let last = state.segments.last()?;
        let start = state.ends.start();
        let (first, end) = match phase {
            Phase::Sealed => (start, last.base_offset),
            Phase::Active => (last.base_offset, state.ends.committed_on_disk().offset),
        };
        let offset = offset.max(first).max(start);
        // No two holes meet.
        let hole = state.holes.at(offset);
        let offset = hole.map_or(offset, |hole| Offset(hole.to));
        if offset >= end {
            return None;
        }
        state.stretch_at(log, offset, self.check_bytes())
    }

    fn read_for_scrub(&mut self, now: Now, due_ns: u64, stretch: Stretch) {
        let bytes = stretch.to.0 - stretch.from.0;
        if self.begin_scrub(stretch) {
            self.scrub.in_flight = true;
            let pace = self.scrub.config.bytes_per_second;
            let took_ns = bytes.saturating_mul(1_000_000_000) / pace;
            let from_ns = due_ns.max(now.monotonic_ns.saturating_sub(CREDIT_NS));
            let schedule_ns = &self.scrub.schedule_ns;
            schedule_ns.fetch_max(from_ns, Ordering::Relaxed);
            self.scrub.next_at_ns = schedule_ns.fetch_add(took_ns, Ordering::Relaxed) + took_ns;
        } else {
            self.comparisons.end_read();
        }
        if self.scrub.pass.is_some() && now.reached(self.scrub.save_at_ns) {
            self.scrub.save_at_ns = now.plus_ms(SAVE_INTERVAL_MS);
            self.save_scrub();
        }
    }

    /// A stretch was checked: with how many holes.
    pub(crate) fn scrubbed(&mut self, stretch: &Stretch, holes: usize) {
        self.scrub.in_flight = false;
        self.scrub.progress.bytes += stretch.to.0 - stretch.from.0;
        self.scrub.progress.holes += holes as u64;
        if holes == 0 && !self.scrub.is_comparing {
            self.scrub_sidecars(stretch);
        }
        self.pass_over(stretch);
    }

    /// A stretch could not be checked, for no fault of its own: its log is looked at again by the
    /// next pass.
    pub(crate) fn scrub_given_up(&mut self, stretch: &Stretch) {
        self.scrub.in_flight = false;
        self.pass_over(stretch);
    }

    /// There was no memory for it: it is read again.
    pub(crate) fn scrub_waits(&mut self) {
        self.comparisons.end_read();
        self.scrub.in_flight = false;
    }

    fn pass_over(&mut self, stretch: &Stretch) {
        match self.scrub.is_comparing {
            true => self.comparisons.end_read(),
            // A generation was reopened during the read, which is repeated.
            false if self.key(stretch.log).is_none() => {}
            false => self.scrub.pass().offset = stretch.to.1,
        }
    }

    fn end_pass(&mut self, now: Now) {
        self.scrub.pass = None;
        self.scrub.progress.passes += 1;
        self.scrub.progress.last_pass_began_ms = self.scrub.began_ms;
        self.scrub.next_at_ns = now.plus_ms(IDLE_MS);
        self.save_scrub();
    }

    /// Notes on disk how far the scrubber is.
    pub(crate) fn save_scrub(&mut self) {
        let scrub = &self.scrub;
        let pass = scrub.pass.as_ref();
        // A pass has no position while it lists its logs.
        if scrub.began_ms == 0 || pass.is_some_and(|pass| !pass.unlisted.is_empty()) {
            return;
        }
        let next = pass.and_then(|pass| pass.logs.get(pass.at));
        let image = Image {
            began_ms: scrub.began_ms,
            last_pass_began_ms: scrub.progress.last_pass_began_ms,
            running: pass.is_some(),
            sealed_phase: pass.is_some_and(|pass| pass.phase == Phase::Sealed),
            topic_id: next.map_or([0xff; 16], |(key, _)| key.topic_id.0),
            partition: next.map_or(i32::MAX, |(key, _)| key.partition.0),
            offset: pass.map_or(0, |pass| pass.offset.0),
        };
        let payload = rkyv::to_bytes::<rkyv::rancor::Error>(&image);
        let bytes = frame(MAGIC, &payload.expect("serialising into memory"));
        let path = path(self.config.core);
        let token = token(TokenKind::Background, u32::MAX);
        self.outbox
            .request_in_background(token, DiskOperation::WriteWhole { path, bytes });
    }
}

/// What the scrubber does next.
enum Next {
    Read(Stretch),
    /// There are more logs to look at.
    LookOn,
    Ended,
}
