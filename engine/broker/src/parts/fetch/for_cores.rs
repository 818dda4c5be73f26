//! Reads that cross cores: the owner lends its memory and names its files, and the consumer's core takes
//! them into a fetch.

use std::sync::Arc;

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, Now};
use highwater_port::{Outbox, SendPiece};
use highwater_store::{LogId, ReadPiece};

use super::bounds::ReadBounds;
use super::foreign_files::ForeignFiles;
use super::partition::Reader;
use crate::base::fetch::mail::{FetchResult, ForeignPiece, Interest, Parcel, Subscriber, Volume};
use crate::base::fetch::pending::{PartitionRead, PendingFetch};
use crate::base::message::Message;
use crate::base::partition_table::Owner;
use crate::core::Core;

/// A parcel that an owner is filling for a subscriber on another core.
pub(super) struct Packing<'a> {
    pub reader: &'a mut Reader,
    pub subscriber: &'a Arc<Subscriber>,
    pub bounds: ReadBounds,
    pub parcel: Box<Parcel>,
}

impl Packing<'_> {
    /// Adds a result for each of the parcel's parts.
    pub fn read_parts(mut self, core: &mut Core) -> Box<Parcel> {
        let parts = std::mem::take(&mut self.parcel.parts);
        for part in &parts {
            match core.owner_of(part.topic_id, part.partition) {
                Some(Owner::Here(log)) => self.read(core, log, part.interest, part.unsent),
                Some(Owner::Offline) => self.fail(part.interest, ErrorCode::KafkaStorageError),
                Some(Owner::Elsewhere(_) | Owner::OtherNode) | None => {
                    self.fail(part.interest, ErrorCode::NotLeaderOrFollower)
                }
            }
        }
        self.parcel.parts = parts;
        self.parcel
    }

    fn fail(&mut self, interest: Interest, error: ErrorCode) {
        self.parcel.results.push(FetchResult {
            interest,
            read: PartitionRead::failed(error),
            counted: Volume::default(),
        });
    }

    /// Adds the result of one log. Its records count as sent, except for as many as were `unsent` before.
    pub fn read(&mut self, core: &mut Core, log: LogId, interest: Interest, unsent: Volume) {
        let parcel = &mut *self.parcel;
        let mut read = self.reader.read(
            core,
            log,
            self.subscriber,
            interest,
            &mut self.bounds,
            &mut parcel.aborted,
        );
        read.pieces_start = parcel.pieces.len();
        parcel
            .pieces
            .extend(self.reader.found.drain(..).map(|piece| lend(core, piece)));
        if let Some(it) = self.reader.shared.take() {
            parcel.pieces.push(ForeignPiece::Memory(it));
        }
        let counted = Volume::of(interest.position, &read).beyond(unsent);
        core.count_out(log, counted.records, counted.bytes);
        core.counters.forwarded_bytes += counted.bytes as u64;
        parcel.results.push(FetchResult {
            interest,
            read,
            counted,
        });
    }
}

fn lend(core: &Core, piece: ReadPiece) -> ForeignPiece {
    match piece {
        ReadPiece::Memory(slice) => ForeignPiece::Memory(slice.lend()),
        ReadPiece::File {
            file,
            offset,
            len,
            readable_end,
            expected,
        } => ForeignPiece::File {
            name: core
                .store
                .file_name(file)
                .expect("the store has just read it")
                .clone(),
            offset,
            len,
            readable_end,
            head: (!mutant("B36")).then_some(expected),
        },
    }
}

impl PendingFetch {
    /// Takes the pieces and aborted transactions of one of a parcel's reads, and returns the read with
    /// their new ranges.
    pub(super) fn import(
        &mut self,
        now: Now,
        parcel: &Parcel,
        mut read: PartitionRead,
        files: &mut ForeignFiles,
        out: &mut Outbox<Message>,
    ) -> PartitionRead {
        let first_aborted = self.aborted.len() as u32;
        self.aborted
            .extend_from_slice(&parcel.aborted[read.aborted.0 as usize..read.aborted.1 as usize]);
        read.aborted = (first_aborted, self.aborted.len() as u32);
        let pieces = &parcel.pieces[read.pieces_start..][..read.pieces_count];
        read.pieces_start = self.pieces.len();
        self.pieces.extend(pieces.iter().map(|piece| match *piece {
            ForeignPiece::Memory(ref slice) => SendPiece::Shared(slice.clone()),
            ForeignPiece::File {
                ref name,
                offset,
                len,
                readable_end,
                head,
            } => SendPiece::File {
                file: files.id_of(now, name, out.disk()),
                offset,
                len,
                readable_end,
                head,
            },
        }));
        read
    }
}
