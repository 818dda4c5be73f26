//! The turns of the cores: what has arrived for one is stepped, and what its shard wants is carried out.

use std::collections::BTreeMap;

use highwater_base::CoreId;
use highwater_base::prng::Prng;
use highwater_broker::message::Message;
use highwater_port::{Command, ConnectionId, ConnectionInfo, SendPiece, Service};

use crate::core::Input;
use crate::events::Event;
use crate::node::End;
use crate::world::World;

/// Shortest and longest way of a message between cores.
const MAIL_NS: (u64, u64) = (500, 20_000);

impl World {
    /// Something is there for a core, which runs a turn soon.
    pub(crate) fn arrive(&mut self, core: CoreId, input: Input) {
        let process = self.node.process.as_mut();
        let process = process.expect("what is for a process ends with it");
        process.cores[core.0 as usize].host.arrive(input);
        let soon_ns = self.prng.below(10_000);
        self.wake(core, soon_ns);
    }

    /// The core runs a turn in so many nanoseconds, if none is planned before.
    pub(crate) fn wake(&mut self, core: CoreId, in_ns: u64) {
        let Some(process) = &mut self.node.process else {
            return;
        };
        let state = &mut process.cores[core.0 as usize];
        let at_ns = (self.scene.now.monotonic_ns + in_ns).max(state.stalled_until_ns);
        if state.turn_at_ns.is_none_or(|planned_ns| planned_ns > at_ns) {
            state.turn_at_ns = Some(at_ns);
            self.events.push(at_ns, Event::Turn(core));
        }
    }

    pub(crate) fn turn(&mut self, core: CoreId) {
        let Some(process) = &mut self.node.process else {
            unreachable!("turns end with their process");
        };
        let state = &mut process.cores[core.0 as usize];
        if state.turn_at_ns != Some(self.scene.now.monotonic_ns) {
            // An earlier one was planned since.
            return;
        }
        state.turn_at_ns = None;
        state.turn(self.scene.now);
        let out = &mut state.host.out;
        if let Some(reason) = out.take_fatal() {
            assert!(
                process.queue.has_failed,
                "the process ends itself: {reason}"
            );
            self.scene.counts.gave_up += 1;
            let mut detail = Prng::new(self.prng.next_u64());
            self.crash(End::Kill, &mut detail);
            return;
        }
        let (commands, requests) = (out.take_commands(), std::mem::take(out.disk()));
        for request in requests {
            let (now, disk, prng) = (self.scene.now, &mut self.node.disk, &mut self.prng);
            if let Some((number, took_ns)) = process.queue.issue(disk, prng, now, (core, request)) {
                let at_ns = self.scene.now.monotonic_ns + took_ns;
                self.events.push(at_ns, Event::Disk(number));
            }
        }
        let mut sent: BTreeMap<ConnectionId, Vec<u8>> = BTreeMap::new();
        for command in commands {
            self.carry_out(core, command, &mut sent);
        }
        // What was sent from a file was read before its core gives it up.
        if let Some(process) = &mut self.node.process {
            process.queue.detach(&mut self.node.disk);
        }
        for (id, bytes) in sent {
            self.send_to_client(id, bytes);
            if self.node.process.is_some() {
                self.arrive(core, Input::Drained(id));
            }
        }
        let process = self.node.process.as_ref();
        let state = process.map(|it| &it.cores[core.0 as usize]);
        if let Some(deadline_ns) = state.and_then(|it| it.host.service.next_deadline_ns()) {
            let in_ns = deadline_ns.saturating_sub(self.scene.now.monotonic_ns);
            self.wake(core, in_ns.max(1_000));
        }
    }

    fn carry_out(
        &mut self,
        core: CoreId,
        command: Command<Message>,
        sent: &mut BTreeMap<ConnectionId, Vec<u8>>,
    ) {
        match command {
            Command::Send(id, piece) => {
                let bytes = self.bytes_of(core, &piece);
                sent.entry(id).or_default().extend_from_slice(&bytes);
            }
            Command::Close(id, reason) => panic!("connection {} is closed: {reason}", id.0),
            Command::Resume(id) => {
                if let Some(process) = &mut self.node.process {
                    process.cores[core.0 as usize].host.resume(id);
                }
                self.wake(core, 1_000);
            }
            Command::Hold(file) => {
                if let Some(process) = &mut self.node.process {
                    process.queue.hold(&mut self.node.disk, (core, file));
                }
            }
            Command::Release(file) => {
                if let Some(process) = &mut self.node.process {
                    process.queue.release((core, file));
                }
            }
            Command::HandOver(id, to, message) => {
                let process = self.node.process.as_mut().expect("one of its cores runs");
                let unread = process.cores[core.0 as usize].host.give_away(id);
                if let Some(link) = self.links.get_mut(&id) {
                    link.core = Some(to);
                }
                self.scene.counts.moves += 1;
                let info = ConnectionInfo::in_memory();
                self.arrive(to, Input::Adopted(id, info, unread, message));
            }
            Command::Mail(to, message) => {
                let took_ns = self.between(MAIL_NS);
                let last_ns = self.mail_at_ns.entry((core, to)).or_default();
                *last_ns = (self.scene.now.monotonic_ns + took_ns).max(*last_ns + 1);
                let message = Box::new(message);
                let mail = Event::Mail {
                    from: core,
                    to,
                    message,
                };
                self.events.push(*last_ns, mail);
            }
            Command::Listen | Command::Report(_) => {}
            Command::Stop => self.core_stopped(),
            Command::Connect(..) | Command::Datagram(..) | Command::StartAgain => {
                unreachable!("a node of its own talks to no other")
            }
        }
    }

    fn bytes_of(&mut self, core: CoreId, piece: &SendPiece) -> Vec<u8> {
        match piece {
            SendPiece::Bytes(bytes) => bytes.clone(),
            SendPiece::Memory(slice) => slice.bytes().to_vec(),
            SendPiece::Shared(slice) => slice.bytes().to_vec(),
            SendPiece::File {
                file, offset, len, ..
            } => {
                let process = self.node.process.as_ref().expect("one of its cores runs");
                let attached = process.queue.file(core, *file);
                let Some(file) = attached else {
                    panic!("{core:?} sends from {file:?}, which it has given up");
                };
                let bytes = self.node.disk.file_bytes(file, *offset, *len);
                let verified = piece.verify_file_bytes(&bytes);
                assert_eq!(verified, Ok(()), "a range holds what the store expects");
                bytes
            }
        }
    }

    fn core_stopped(&mut self) {
        let process = self.node.process.as_mut().expect("one of its cores runs");
        process.stopped += 1;
        if process.stopped == process.cores.len() {
            self.lose_connections();
            self.node.end_cleanly(&mut self.prng);
            self.plan_start();
        }
    }
}
