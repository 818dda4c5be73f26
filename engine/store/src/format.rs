//! Raises the format of a data directory, so that releases which do not know that format reject it. The
//! superblock changes in nothing else.

use std::rc::Rc;

use highwater_base::AlignedBuffer;
use highwater_base::disk::{BootDisk, DiskError, DiskOperation, FileId};
use highwater_base::limits::BLOCK_BYTES;

use crate::damage::InMemory;
use crate::read_only::ReadOnly;
use crate::superblock::{COPIES, PATH};
use crate::tokens::{TokenKind, token};
use crate::{Store, StoreEvent, Superblock, SuperblockError};

const CORRUPT: DiskError = DiskError::Io(5);

/// The request that is under way, with the new version.
#[derive(Debug)]
pub(crate) enum Raising {
    Reading(u32, FileId, Rc<AlignedBuffer>),
    Writing(u32),
}

/// The new superblock; `None` if the directory has that format already.
fn raised(boot: &dyn BootDisk, format_version: u32) -> Result<Option<Superblock>, DiskError> {
    match Superblock::open(boot) {
        Ok(it) if it.format_version < format_version => Ok(Some(Superblock {
            format_version,
            ..it
        })),
        Ok(_) | Err(SuperblockError::Absent) => Ok(None),
        Err(SuperblockError::Disk(error)) => Err(error),
        Err(_) => Err(CORRUPT),
    }
}

impl Superblock {
    /// Raises the format during startup. It writes in place, so that a node starts on a full disk too.
    ///
    /// # Errors
    /// The superblock cannot be read or written.
    pub fn raise_format(boot: &mut dyn BootDisk, version: u32) -> Result<(), SuperblockError> {
        let next = raised(boot, version).map_err(SuperblockError::Disk)?;
        next.map_or(Ok(()), |next| next.write(boot))
    }
}

impl Store {
    /// Raises the format while the node serves. [`StoreEvent::FormatRaised`] follows, with the version of
    /// an earlier request if that is still under way.
    pub fn raise_format(&mut self, version: u32) {
        if self.raising.is_some() {
            return;
        }
        let file = self.files.attach(PATH.to_owned(), &mut self.outbox);
        let len = COPIES * BLOCK_BYTES;
        let buffer = Rc::new(AlignedBuffer::with_capacity(len));
        self.raising = Some(Raising::Reading(version, file, Rc::clone(&buffer)));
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
        let raising = self.raising.take().expect("a request was under way");
        let (Raising::Reading(version, ..) | Raising::Writing(version)) = raising;
        let next = match raising {
            Raising::Reading(_, file, buffer) => {
                self.files.detach(file, &mut self.outbox);
                let bytes = buffer.slice(0, buffer.filled());
                match result {
                    Ok(_) | Err(DiskError::NotFound) => {
                        raised(&ReadOnly(InMemory { bytes, start: 0 }), version)
                    }
                    Err(error) => Err(error),
                }
            }
            Raising::Writing(_) => result.map(|_| None),
        };
        let Ok(Some(superblock)) = next else {
            return self
                .outbox
                .event(StoreEvent::FormatRaised(next.map(|_| version)));
        };
        self.raising = Some(Raising::Writing(version));
        let write = DiskOperation::WriteWhole {
            path: PATH.to_owned(),
            bytes: superblock.encode().repeat(COPIES),
        };
        self.outbox
            .request_in_background(token(TokenKind::FormatWrite, 0), write);
    }
}
