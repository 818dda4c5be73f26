//! Carries out the commands that a service has given in its turn.

use std::collections::BTreeMap;

use highwater_base::disk::FileId;
use highwater_port::{CloseKind, CloseReason, Command, ConnectionId, Input, SendPiece, Service};
use highwater_sim_disk::SimDisk;

use super::{Event, MAIL_NS, Machine, Machines, Place, WAKE_NS};

impl<S: Service> Machines<S> {
    pub(super) fn carry_out(
        &mut self,
        place: Place,
        command: Command<S::Message>,
        sent: &mut BTreeMap<ConnectionId, Vec<u8>>,
    ) {
        let now_ns = self.now.monotonic_ns;
        let Machine { disk, process, .. } = &mut self.machines[place.machine];
        let process = process.as_mut().expect("one of its cores runs");
        let host = &mut process.cores[usize::from(place.core.0)].host;
        match command {
            Command::Send(id, piece) => {
                let bytes = sent.entry(id).or_default();
                let name = |file| process.queue.file(place.core, file);
                if let Err((file, position)) = append_piece(bytes, &piece, disk, name) {
                    self.arrive(place, Input::BadRange(file, position));
                    let reason = CloseReason::of(CloseKind::Network, "a file range is corrupt");
                    self.carry_out(place, Command::Close(id, reason), sent);
                }
            }
            Command::Close(id, reason) => {
                assert!(
                    self.allows_closing,
                    "connection {} is closed: {reason}",
                    id.0
                );
                if let Some(bytes) = sent.remove(&id) {
                    self.network.send(now_ns, id, bytes);
                }
                self.network.close(now_ns, id);
            }
            Command::Resume(id) => {
                host.resume(id);
                self.wake(place, WAKE_NS);
            }
            Command::Hold(file) => process.queue.hold(disk, (place.core, file)),
            Command::Release(file) => process.queue.release((place.core, file)),
            Command::HandOver(id, core, message) => {
                let unread = host.give_away(id);
                self.hand_overs += 1;
                self.network.hand_over(id, core);
                let adopted = Input::Adopted(id, self.info(id), unread, message);
                self.arrive(Place { core, ..place }, adopted);
            }
            Command::LoggedIn(..) | Command::Offload(_) => {
                unreachable!("simulated listeners have no login")
            }
            Command::Resolve(name) => self.network.resolve(now_ns, place, name),
            Command::Connect(to, ticket) => self.network.connect(now_ns, place, to, ticket),
            Command::Mail(to, message) | Command::Continue(to, message) => {
                let (shortest, longest) = MAIL_NS;
                let took_ns = shortest + self.prng.below(longest - shortest);
                let last_ns = process.mail_at_ns.entry((place.core, to)).or_default();
                *last_ns = (now_ns + took_ns).max(*last_ns + 1);
                let (at_ns, event) = (*last_ns, Event::Mail(place.core, to, Box::new(message)));
                self.push(at_ns, place.machine, event);
            }
            // In this world whoever connects is served, or closed.
            Command::Listen => process.is_ready = true,
            Command::Report(_) => {}
            Command::Datagram(to, bytes) => {
                self.network.send_datagram(now_ns, place.machine, to, bytes)
            }
            Command::Stop => process.cores[usize::from(place.core.0)].has_stopped = true,
            Command::StartAgain => self.shut_down(place.machine),
        }
    }
}

/// Fails with the file and position of a corrupt batch, as the reactor does.
fn append_piece(
    bytes: &mut Vec<u8>,
    piece: &SendPiece,
    disk: &mut SimDisk,
    name: impl Fn(FileId) -> Option<FileId>,
) -> Result<(), (FileId, u64)> {
    match piece {
        SendPiece::Bytes(more) => bytes.extend_from_slice(more),
        SendPiece::Memory(slice) => bytes.extend_from_slice(slice.bytes()),
        SendPiece::Shared(slice) => bytes.extend_from_slice(slice.bytes()),
        SendPiece::File {
            file, offset, len, ..
        } => {
            let on_disk = name(*file).expect("a file that is sent was not given up");
            let range = disk.file_bytes(on_disk, *offset, *len);
            let verified = piece.verify_file_bytes(&range);
            verified.map_err(|position| (*file, position))?;
            bytes.extend(range);
        }
    }
    Ok(())
}
