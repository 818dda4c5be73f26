//! One copy of a generation: its manifest, and then a window of pieces. Each piece comes from the first
//! replica that has it intact, and is verified against the manifest before it is written.

use std::collections::VecDeque;
use std::rc::Rc;

use highwater_base::crc::crc32c;
use highwater_base::mutants::mutant;
use highwater_base::{GenerationId, NodeId, Now, Offset};
use highwater_peer::{PieceName, Refusal};
use highwater_store::generation::{DraftError, DraftState, Manifest, Piece};
use highwater_store::{LogId, Store};

use crate::{Effect, Replicator, Step};

/// Pieces that are requested and not written yet.
const WINDOW: usize = 4;
/// A piece is requested again after this time without a response, of another replica if there is one.
const RESPONSE_MS: u64 = 2_000;
const BUSY_MS: u64 = 5;
const POLL_MS: u64 = 50;
/// A copy ends when no replica has wanted or supplied it for so long.
const PATIENCE_MS: u64 = 5_000;
/// A copy that failed is tried again after this time, doubled each time up to a minute.
const RETRY_MS: u64 = 250;
const DOUBLINGS_MAX: u32 = 8;

/// The manifest, or one piece.
#[derive(Debug)]
struct Slot {
    name: PieceName,
    checksum: u32,
    /// Whom it was last requested of, and how often a replica was silent.
    asked: Option<NodeId>,
    silences: usize,
    ask_at_ns: u64,
    corrupt_at: Vec<NodeId>,
    /// Empty if this replica has the piece already.
    bytes: Option<Vec<u8>>,
}

#[derive(Debug)]
pub(super) struct Copy {
    id: GenerationId,
    me: NodeId,
    is_repair: bool,
    manifest: Option<Rc<Manifest>>,
    /// The file and the position of the next piece for the window.
    next: Option<(Offset, u32)>,
    window: VecDeque<Slot>,
    is_written: bool,
    has_requested_reset: bool,
    /// Replicas that have said that they do not have it.
    absent: Vec<NodeId>,
    gives_up_ns: u64,
    pub look_at_ns: u64,
}

/// Why a copy ends.
#[derive(Debug)]
enum End {
    Done,
    /// Another generation is wanted, or none.
    Unwanted,
    /// A piece is corrupt on all replicas that have the generation.
    Corrupt,
    Draft(DraftError),
}

impl Slot {
    fn new(name: PieceName, checksum: u32) -> Slot {
        Slot {
            name,
            checksum,
            asked: None,
            silences: 0,
            ask_at_ns: 0,
            corrupt_at: Vec::new(),
            bytes: None,
        }
    }
}

impl Copy {
    /// A replica has responded.
    pub fn take(&mut self, now: Now, from: NodeId, name: PieceName, bytes: Result<&[u8], Refusal>) {
        let Some(slot) = self
            .window
            .iter_mut()
            .find(|it| it.name == name && it.bytes.is_none())
        else {
            return;
        };
        let is_intact = |bytes: &[u8]| match name.range {
            Some((.., len)) => {
                bytes.len() == len as usize && (crc32c(bytes) == slot.checksum || mutant("K05"))
            }
            None => Manifest::decode(bytes).is_some_and(|it| it.id() == name.id),
        };
        if bytes != Err(Refusal::Absent) {
            self.gives_up_ns = now.plus_ms(PATIENCE_MS);
        }
        let mut ask_at_ns = 0;
        match bytes {
            Ok(bytes) if is_intact(bytes) => {
                slot.bytes = Some(if from == self.me {
                    Vec::new()
                } else {
                    bytes.to_vec()
                })
            }
            Ok(_) | Err(Refusal::Corrupt) => slot.corrupt_at.push(from),
            Err(Refusal::Absent) if from == self.me => slot.corrupt_at.push(from),
            Err(Refusal::Absent) => self.absent.push(from),
            Err(Refusal::Busy) => ask_at_ns = now.plus_ms(BUSY_MS),
        }
        if slot.asked.take_if(|asked| *asked == from).is_some() {
            slot.ask_at_ns = ask_at_ns;
        }
    }

    /// Passes what has arrived to the store, and refills the window. `start` is the latest log start known.
    fn write(&mut self, store: &mut Store, log: LogId, start: Offset) -> Result<(), End> {
        let is_open = |store: &Store| store.draft_state(log, self.id) == Some(DraftState::Open);
        while self.manifest.is_none() || is_open(store) {
            let Some(Slot {
                name,
                bytes: Some(bytes),
                ..
            }) = self.window.pop_front_if(|it| it.bytes.is_some())
            else {
                break;
            };
            match (name.range, &self.manifest) {
                (Some(_), Some(_)) if bytes.is_empty() => {}
                (Some((file, position, len)), Some(manifest)) => {
                    store.draft_piece(
                        log,
                        manifest,
                        Piece {
                            file,
                            position,
                            len,
                        },
                        &bytes,
                    );
                }
                _ => {
                    let mut manifest = Manifest::decode(&bytes).expect("it was verified");
                    manifest.start = manifest.start.max(start.0);
                    let files = manifest.files_from(Offset(manifest.start));
                    self.next = Some((Offset(files.first().ok_or(End::Unwanted)?.base_offset), 0));
                    let bytes = files.iter().map(|it| it.size_bytes()).sum();
                    store.begin_draft(log, self.id, bytes).map_err(End::Draft)?;
                    self.manifest = Some(Rc::new(manifest));
                }
            }
        }
        let Some(manifest) = &self.manifest else {
            return Ok(());
        };
        // Nobody supplies a file that was deleted meanwhile. The next copy leaves it out.
        let pending = self
            .window
            .front()
            .and_then(|it| manifest.file(it.name.range?.0));
        if pending.is_some_and(|it| it.next_offset <= start.0) {
            return Err(End::Unwanted);
        }
        while let Some((file, position)) = self.next.filter(|_| self.window.len() < WINDOW) {
            let is_needed = !self.is_repair || store.needs_repair(log, file);
            self.next = match manifest.piece(file, position).filter(|_| is_needed) {
                Some((piece, checksum)) => {
                    let range = Some((file, position, piece.len));
                    self.window
                        .push_back(Slot::new(PieceName { id: self.id, range }, checksum));
                    Some((file, position + piece.len))
                }
                None => manifest.file(file).map(|it| (Offset(it.next_offset), 0)),
            };
        }
        if self.window.is_empty() && !self.is_written && is_open(store) {
            store.finish_draft(log, Rc::clone(manifest));
            self.is_written = true;
        }
        Ok(())
    }
}

impl Replicator {
    pub(super) fn begin_copy<M>(&mut self, step: &mut Step<'_, M>, log: LogId) {
        let (now, local) = (step.now, &mut self.local);
        let Some(id) = local.wanted(step.store, log) else {
            return;
        };
        let generations = &mut local.generations;
        let rests = generations.logs[&log]
            .failure
            .is_some_and(|it| it.0 == id && !now.reached(it.2));
        if rests || generations.copies.contains_key(&log) || step.store.has_draft(log) {
            return;
        }
        let mut manifest = Slot::new(PieceName { id, range: None }, 0);
        manifest.bytes = step.store.manifest(log, id).ok().map(|own| own.encode());
        let copy = Copy {
            id,
            me: local.me.node,
            is_repair: step.store.generation_id(log) == Some(id),
            manifest: None,
            next: None,
            window: VecDeque::from([manifest]),
            is_written: false,
            has_requested_reset: false,
            absent: Vec::new(),
            gives_up_ns: now.plus_ms(PATIENCE_MS),
            look_at_ns: 0,
        };
        generations.copies.insert(log, copy);
    }

    pub(super) fn continue_copy<M>(&mut self, step: &mut Step<'_, M>, log: LogId) {
        let mut copy = self
            .local
            .generations
            .copies
            .remove(&log)
            .expect("the log has a copy");
        let Err(end) = self.step_copy(step, log, &mut copy) else {
            self.local.generations.copies.insert(log, copy);
            return;
        };
        step.store.discard_draft(log, copy.id);
        let known = self
            .local
            .generations
            .logs
            .get_mut(&log)
            .expect("a copy is of a known log");
        if let End::Done | End::Unwanted | End::Draft(DraftError::Busy) = end {
            known.failure.take_if(|_| matches!(end, End::Done));
            return;
        }
        let failures = known
            .failure
            .filter(|it| it.0 == copy.id)
            .map_or(0, |it| it.1);
        known.failure = Some((
            copy.id,
            failures + 1,
            step.now.plus_ms(RETRY_MS << failures.min(DOUBLINGS_MAX)),
        ));
        let has_inputs = step.store.intact_end(log) >= copy.id.base
            && step.store.committed_durable_end(log) >= copy.id.base;
        match end {
            End::Draft(error) if failures == 0 => {
                step.effects.push_back(Effect::NotCopied(log, error))
            }
            End::Corrupt if has_inputs && !copy.is_repair && !mutant("K06") => {
                step.effects.push_back(Effect::Recompact(log, copy.id));
            }
            _ => {}
        }
    }

    fn step_copy<M>(
        &mut self,
        step: &mut Step<'_, M>,
        log: LogId,
        copy: &mut Copy,
    ) -> Result<(), End> {
        let (now, id) = (step.now, copy.id);
        copy.look_at_ns = now.plus_ms(POLL_MS);
        let state = step.store.draft_state(log, id);
        let wanted = self.local.wanted(step.store, log);
        match state {
            Some(DraftState::Failed(error)) => return Err(End::Draft(error)),
            None if copy.manifest.is_some() => return Err(End::Done),
            Some(DraftState::Open) if copy.is_written => {
                copy.gives_up_ns = now.plus_ms(PATIENCE_MS)
            }
            Some(DraftState::Busy) => copy.gives_up_ns = now.plus_ms(PATIENCE_MS),
            // A reset that has begun takes the draft, and a discard leaves it to that.
            _ if step.store.is_resetting(log) => return Ok(()),
            _ if wanted.is_some_and(|it| it != id) || now.reached(copy.gives_up_ns) => {
                return Err(End::Unwanted);
            }
            Some(DraftState::Ready) if wanted.is_some() => {
                let awaited = self
                    .local
                    .replicas
                    .awaited_reset(log)
                    .filter(|it| it.1 == id.base);
                match awaited {
                    Some((leader, base))
                        if !copy.is_repair && step.store.committed_end(log) < base =>
                    {
                        self.request_reset(step, (log, leader), copy);
                    }
                    _ => drop(step.store.adopt_draft(log)),
                }
            }
            Some(DraftState::Open | DraftState::Ready) | None => {}
        }
        let known = self
            .local
            .generations
            .logs
            .get_mut(&log)
            .expect("a copy is of a known log");
        for node in copy.absent.drain(..) {
            known
                .peers
                .entry(node)
                .and_modify(|it| it.1 &= it.0.id != id);
        }
        let starts = known
            .peers
            .values()
            .filter(|it| it.0.id == id)
            .map(|it| it.0.log_start);
        let start = starts.fold(step.store.log_start(log), Offset::max);
        copy.write(step.store, log, start)?;
        self.request_pieces(step, log, copy)
    }

    /// The draft is ready, so the reset can have its producer state now instead of with the next Lead.
    fn request_reset<M>(
        &mut self,
        step: &Step<'_, M>,
        (log, leader): (LogId, NodeId),
        copy: &mut Copy,
    ) {
        if let Some(partition) = self
            .local
            .partition_of(log)
            .filter(|_| !copy.has_requested_reset)
            && let Some(link) = self.link_for(step, leader, partition)
        {
            link.frame().request_producers(partition, copy.id.base);
            copy.has_requested_reset = true;
        }
    }

    fn request_pieces<M>(
        &mut self,
        step: &mut Step<'_, M>,
        log: LogId,
        copy: &mut Copy,
    ) -> Result<(), End> {
        let (now, me, id) = (step.now, copy.me, copy.id);
        let partition = self.local.partition_of(log).ok_or(End::Unwanted)?;
        for slot in copy.window.iter_mut().filter(|it| it.bytes.is_none()) {
            if !now.reached(slot.ask_at_ns) {
                copy.look_at_ns = copy.look_at_ns.min(slot.ask_at_ns);
                continue;
            }
            slot.silences += usize::from(slot.asked.take().is_some());
            let others = self.local.nodes_with(step, partition);
            let peers = &self.local.generations.logs[&log].peers;
            let has_it = |node: &NodeId| peers.get(node).is_some_and(|it| it.1 && it.0.id == id);
            let mut sources = Vec::from_iter(others.iter().copied().filter(has_it));
            // The leader postpones its next pass for those who ask it.
            let leader = step
                .cluster
                .partition(partition)
                .and_then(|it| it.leader)
                .map(|it| it.node);
            sources.sort_by_key(|node| Some(*node) != leader);
            sources.retain(|node| {
                !slot.corrupt_at.contains(node) && self.link_for(step, *node, partition).is_some()
            });
            if copy.is_repair && !slot.corrupt_at.contains(&me) {
                match self
                    .local
                    .generations
                    .supply
                    .read(step.store, (log, me), slot.name)
                {
                    Ok(()) => (slot.asked, slot.ask_at_ns) = (Some(me), now.plus_ms(RESPONSE_MS)),
                    Err(Refusal::Busy) => {}
                    Err(Refusal::Absent | Refusal::Corrupt) => slot.corrupt_at.push(me),
                }
            } else if sources.is_empty() {
                if others.iter().all(|node| slot.corrupt_at.contains(node))
                    && copy.is_repair
                    && step.store.set_generation_lost(log)
                {
                    step.effects.push_back(Effect::Unrepairable(log));
                }
                if !slot.corrupt_at.is_empty() {
                    return Err(End::Corrupt);
                }
            } else if let Some(link) =
                self.link_for(step, sources[slot.silences % sources.len()], partition)
            {
                link.frame().request_piece(partition, slot.name);
                (slot.asked, slot.ask_at_ns) = (
                    Some(sources[slot.silences % sources.len()]),
                    now.plus_ms(RESPONSE_MS),
                );
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "../../../store/tests/support/mod.rs"]
mod support;

#[cfg(test)]
mod tests {
    use highwater_base::{BatchHeader, Epoch};
    use highwater_store::LogConfig;
    use highwater_store::generation::GenerationWriter;

    use super::*;

    #[test]
    fn a_piece_that_differs_from_the_manifest_is_rejected() {
        let id = GenerationId {
            base: Offset(1),
            counter: 1,
            nonce: 1,
        };
        let name = PieceName {
            id,
            range: Some((Offset::ZERO, 0, 5)),
        };
        let mut copy = Copy {
            id,
            me: NodeId(1),
            is_repair: false,
            manifest: None,
            next: None,
            window: VecDeque::from([Slot::new(name, crc32c(b"right"))]),
            is_written: false,
            has_requested_reset: false,
            absent: Vec::new(),
            gives_up_ns: 0,
            look_at_ns: 0,
        };
        copy.take(Now::default(), NodeId(2), name, Ok(b"wrong"));
        copy.take(Now::default(), NodeId(3), name, Ok(b"right"));
        assert_eq!(copy.window[0].corrupt_at, [NodeId(2)]);
        assert_eq!(copy.window[0].bytes.as_deref(), Some(&b"right"[..]));
    }

    /// A log whose generation has one file with the record at offset 0, and its manifest.
    fn compacted(id: GenerationId) -> (support::World, LogId, Manifest) {
        let mut world = support::World::new(support::test_config());
        let log = world.create(support::spec(0, LogConfig::default()));
        let batch = support::Batch::of(1, 100);
        world.append(log, &batch).expect("room");
        world.settle();

        let (store, bytes) = (&mut world.store, batch.bytes());
        let mut writer =
            GenerationWriter::begin(store, log, (id, Epoch(0)), 1 << 20).expect("room");
        writer.append(store, &BatchHeader::parse(&bytes).expect("a batch"), &bytes);
        writer.finish(store, false);
        (0..20).for_each(|_| world.settle());
        assert!(world.store.adopt_draft(log));
        world.settle();
        let manifest = Manifest::clone(world.store.manifest(log, id).expect("it was adopted"));
        (world, log, manifest)
    }

    #[test]
    fn a_copy_does_not_wait_for_a_file_that_retention_has_removed() {
        let id = GenerationId {
            base: Offset(1),
            counter: 1,
            nonce: 1,
        };
        let (mut world, log, manifest) = compacted(id);
        let mut copy = Copy {
            id,
            me: NodeId(1),
            is_repair: false,
            manifest: Some(Rc::new(manifest)),
            next: Some((Offset::ZERO, 0)),
            window: VecDeque::new(),
            is_written: false,
            has_requested_reset: false,
            absent: Vec::new(),
            gives_up_ns: 0,
            look_at_ns: 0,
        };

        assert!(copy.write(&mut world.store, log, Offset::ZERO).is_ok());
        assert!(!copy.window.is_empty(), "it waits for a piece");
        let ended = copy.write(&mut world.store, log, Offset(1));
        assert!(matches!(ended, Err(End::Unwanted)), "{ended:?}");
    }
}
