//! Fills ranges of files with zeros, one chunk at a time, so that appends are never starved.

use std::io;
use std::rc::Rc;

use highwater_base::AlignedBuffer;
use highwater_base::disk::{DiskOperation, FileId, WriteClass};
use highwater_base::mutants::mutant;
use highwater_port::Service;

use super::complete;
use crate::bulk_write::BulkWrite;
use crate::core_state::Core;
use crate::file_table::Usage;
use crate::stable_write::Piece;
use crate::{file_io, opening};

/// Bytes zeroed by one write.
const ZERO_CHUNK_BYTES: usize = 1024 * 1024;

pub(super) async fn zero_work<S: Service>(core: &Rc<Core<S>>) {
    let zeros = Rc::new(AlignedBuffer::with_capacity(ZERO_CHUNK_BYTES));
    loop {
        let request = core.disk.zero.next().await;
        let token = request.token;
        let DiskOperation::Zero { file, offset, len } = request.operation else {
            unreachable!("only zeroing is queued here");
        };
        let result = zero(core, &zeros, file, offset, len).await;
        core.files.borrow_mut().release(file);
        complete(core, token, result);
    }
}

async fn zero<S: Service>(
    core: &Rc<Core<S>>,
    zeros: &Rc<AlignedBuffer>,
    file: FileId,
    offset: u64,
    len: u64,
) -> io::Result<usize> {
    let mut done = 0;
    while done < len {
        let chunk = (len - done).min(ZERO_CHUNK_BYTES as u64) as usize;
        let piece = Piece {
            buffer: Rc::clone(zeros),
            start: 0,
            len: chunk,
            offset: offset + done,
        };
        let write = BulkWrite::new(piece.offset, [Some(&piece), None]);
        let written = write.making_way(core, file, Usage::Plain, WriteClass::Bulk);
        if let Err(error) = written.await {
            write.after_failure(core, file, Usage::Plain, error).await?;
        }
        done += chunk as u64;
    }
    // The extents just written become part of the file for good.
    if !mutant("R05") {
        let file = opening::open(core, file, Usage::Plain).await?;
        file_io::sync_data(&file).await?;
    }
    Ok(0)
}
