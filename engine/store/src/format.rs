//! Raises the format of the data directory before its first compacted topic exists, so that earlier
//! releases reject it. The superblock is replaced as a whole, and changes in nothing else.

use std::rc::Rc;

use highwater_base::AlignedBuffer;
use highwater_base::disk::{BootDisk, DiskError, DiskOperation, FileId};
use highwater_base::limits::BLOCK_BYTES;

use crate::damage::InMemory;
use crate::read_only::ReadOnly;
use crate::superblock::{COPIES, FORMAT_VERSION_COMPACTED, PATH};
use crate::tokens::{TokenKind, token};
use crate::{Store, StoreEvent, Superblock, SuperblockError};

const CORRUPT: DiskError = DiskError::Io(5);

/// The request that is under way.
#[derive(Debug)]
pub(crate) enum Raising {
    Reading(FileId, Rc<AlignedBuffer>),
    Writing,
}

/// The new content of the superblock; `None` if earlier releases reject the directory already.
fn raised(boot: &dyn BootDisk) -> Result<Option<Vec<u8>>, DiskError> {
    match Superblock::open(boot) {
        Ok(it) if it.format_version < FORMAT_VERSION_COMPACTED => {
            let format_version = FORMAT_VERSION_COMPACTED;
            Ok(Some(
                Superblock {
                    format_version,
                    ..it
                }
                .encode()
                .repeat(COPIES),
            ))
        }
        Ok(_) | Err(SuperblockError::Absent) => Ok(None),
        Err(SuperblockError::Disk(error)) => Err(error),
        Err(_) => Err(CORRUPT),
    }
}

impl Superblock {
    /// Raises the format during startup.
    ///
    /// # Errors
    /// The superblock cannot be read or written.
    pub fn raise_format(boot: &mut dyn BootDisk) -> Result<(), DiskError> {
        raised(boot)?.map_or(Ok(()), |bytes| boot.write_whole(PATH, &bytes))
    }
}

impl Store {
    /// Raises the format while the node serves. [`StoreEvent::FormatRaised`] follows.
    pub fn raise_format(&mut self) {
        if self.raising.is_some() {
            return;
        }
        let file = self.files.attach(PATH.to_owned(), &mut self.outbox);
        let len = COPIES * BLOCK_BYTES;
        let buffer = Rc::new(AlignedBuffer::with_capacity(len));
        self.raising = Some(Raising::Reading(file, Rc::clone(&buffer)));
        let read = DiskOperation::Read {
            file,
            offset: 0,
            len,
            buffer,
            aside: false,
        };
        self.outbox
            .request_in_background(token(TokenKind::FormatRead, 0), read);
    }

    pub(crate) fn format_step_done(&mut self, result: Result<usize, DiskError>) {
        self.outbox.background_done();
        let next = match self.raising.take().expect("a request was under way") {
            Raising::Reading(file, buffer) => {
                self.files.detach(file, &mut self.outbox);
                let bytes = buffer.slice(0, buffer.filled());
                match result {
                    Ok(_) | Err(DiskError::NotFound) => {
                        raised(&ReadOnly(InMemory { bytes, start: 0 }))
                    }
                    Err(error) => Err(error),
                }
            }
            Raising::Writing => result.map(|_| None),
        };
        let Ok(Some(bytes)) = next else {
            return self.outbox.event(StoreEvent::FormatRaised(next.map(drop)));
        };
        self.raising = Some(Raising::Writing);
        let write = DiskOperation::WriteWhole {
            path: PATH.to_owned(),
            bytes,
        };
        self.outbox
            .request_in_background(token(TokenKind::FormatWrite, 0), write);
    }
}
