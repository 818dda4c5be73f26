//! Tokens of the store's disk requests: what kind of work one is, and for which log.

use highwater_base::disk::{DiskError, DiskToken};

/// What a disk request is for, and what the id in its token names. The ledger's requests are told apart
/// by [`crate::MarksLedger::owns`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TokenKind {
    /// A log's batches, with the segment's file where it does not exist.
    Write,
    /// A segment's file ahead of its time.
    CreatePrepared,
    /// The last block of a log that rested.
    Load,
    /// The final name of a segment's file.
    Rename,
    /// Sidecars and truncations: only counted.
    Background,
    /// A snapshot of a log's producers.
    Producers,
    /// Removals: only counted.
    Remove,
    /// The checkpoint of a clean stop.
    Checkpoint,
    /// Moves of what no log needs any more: the number of the move.
    MoveAside,
    /// The read of a slot.
    Lookup,
    Locate,
    Check,
    /// A small file of the host: its ticket.
    HostFile,
    /// Batches into a hole, and what is read for that.
    Repair,
    RepairRead,
    /// The scrubber's read of a file beside a segment.
    Sidecar,
    /// Blocks of the journal: the sequence of the first one.
    Journal,
    /// The journal's file, and its zeros.
    JournalFile,
    /// A request that a truncation waits for.
    Truncation,
    /// A copy of truncated bytes: the number of the request.
    QuarantineRead,
    QuarantineWrite,
    /// The files of a log's next generation.
    Draft,
    /// A piece of a generation, for a copy: the slot.
    Piece,
    /// The superblock, while its format is raised.
    FormatRead,
    FormatWrite,
}

const KINDS: [TokenKind; 25] = [
    TokenKind::Write,
    TokenKind::CreatePrepared,
    TokenKind::Load,
    TokenKind::Rename,
    TokenKind::Background,
    TokenKind::Producers,
    TokenKind::Remove,
    TokenKind::Checkpoint,
    TokenKind::MoveAside,
    TokenKind::Lookup,
    TokenKind::Locate,
    TokenKind::Check,
    TokenKind::HostFile,
    TokenKind::Repair,
    TokenKind::RepairRead,
    TokenKind::Sidecar,
    TokenKind::Journal,
    TokenKind::JournalFile,
    TokenKind::Truncation,
    TokenKind::QuarantineRead,
    TokenKind::QuarantineWrite,
    TokenKind::Draft,
    TokenKind::Piece,
    TokenKind::FormatRead,
    TokenKind::FormatWrite,
];
/// The top byte of the first kind's tokens. The ledger's is below.
const FIRST_KIND: u64 = 0x02;

impl TokenKind {
    pub fn of(token: DiskToken) -> TokenKind {
        KINDS[((token.0 >> 56) - FIRST_KIND) as usize]
    }

    /// Whether it only reads, for somebody who asked by a slot.
    pub fn is_read_of_slot(self) -> bool {
        matches!(
            self,
            TokenKind::Lookup | TokenKind::Locate | TokenKind::Check
        )
    }
}

pub(crate) fn token(kind: TokenKind, id: u32) -> DiskToken {
    DiskToken((FIRST_KIND + kind as u64) << 56 | u64::from(id))
}

/// Whether a failed operation may have taken earlier writes with it that the next barrier would
/// acknowledge: the device reports a lost cached write to whoever writes or flushes next, be it for
/// a file that can be done without or for a partition that is gone.
pub(crate) fn may_have_lost_writes(kind: TokenKind, error: DiskError) -> bool {
    /// Out of file descriptors: nothing was touched.
    const DESCRIPTORS: [i32; 2] = [23, 24];
    const EIO: i32 = 5;
    match kind {
        TokenKind::Load
        | TokenKind::Lookup
        | TokenKind::Locate
        | TokenKind::Check
        | TokenKind::RepairRead
        | TokenKind::QuarantineRead
        | TokenKind::Piece
        | TokenKind::FormatRead
        | TokenKind::Sidecar => false,
        // A tree that is in use or not empty stays where it is, and that is all.
        TokenKind::Remove | TokenKind::MoveAside => error == DiskError::Io(EIO),
        TokenKind::Write
        | TokenKind::CreatePrepared
        | TokenKind::Rename
        | TokenKind::Background
        | TokenKind::Producers
        | TokenKind::Checkpoint
        | TokenKind::HostFile
        | TokenKind::Journal
        | TokenKind::JournalFile
        | TokenKind::Truncation
        | TokenKind::QuarantineWrite
        | TokenKind::Draft
        | TokenKind::FormatWrite
        | TokenKind::Repair => match error {
            DiskError::Io(errno) => !DESCRIPTORS.contains(&errno),
            DiskError::Full | DiskError::NotFound | DiskError::Exists | DiskError::Denied(_) => {
                false
            }
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_tells_its_kind() {
        for kind in KINDS {
            assert_eq!(TokenKind::of(token(kind, u32::MAX)), kind);
        }
    }
}
