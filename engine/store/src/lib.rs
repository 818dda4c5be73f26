//! The log on disk: segments, journal, tail cache, index, marks ledger, superblock, recovery, retention.
//!
//! Sans-io: everything goes through the Disk port of `highwater_base::disk`. The same code runs
//! over io_uring in production and over a simulated disk in tests.

#![forbid(unsafe_code)]

mod append;
mod awaited_marks;
mod batch_scan;
mod cache;
mod cache_size;
mod check;
mod checkpoint;
mod chunks;
mod compare;
mod config;
mod creating;
mod damage;
mod dropped;
mod event;
mod facts;
mod files;
mod format;
mod full_disk;
pub mod generation;
mod group_commit;
mod history;
mod in_place;
pub mod index;
pub mod inspect;
mod invariants;
pub mod journal;
pub mod ledger;
mod ledger_lag;
mod leftovers;
mod locate;
pub mod log;
pub mod log_file;
mod log_queue;
pub mod log_table;
mod logs;
pub mod lookup;
pub mod marks;
mod outbox;
mod owed_files;
mod preallocation;
pub mod producer_memory;
mod producer_snapshots;
pub mod producer_state;
pub mod read;
mod read_only;
pub mod recovery;
mod reload;
mod removals;
mod repair;
mod resume;
mod retention;
mod roll;
pub mod scrub;
mod scrub_sidecars;
pub mod segment;
mod segment_writes;
mod shutdown;
mod sidecar;
mod slots;
pub mod spare;
pub mod store;
mod stretch;
pub mod superblock;
pub mod tail;
mod tokens;
mod transactions;
mod truncate;
mod unchecked;
mod utilization;
mod waiting_readers;

pub use append::{AppendError, Appended};
pub use compare::Compared;
pub use config::{Barrier, StoreConfig};
pub use event::StoreEvent;
pub use files::FileName;
pub use ledger::{
    Cut, LedgerError, LedgerFlush, LedgerImage, MarksLedger, PartitionMarks, forget_former_process,
};
pub use log::{Hole, LogConfig, LogId, PartitionSpec, Quorum};
pub use lookup::{BACKGROUND_LOOKUP, LOOKUPS_IN_FLIGHT_MAX, Lookup};
pub use marks::{Mark, PartitionKey};
pub use read::{ReadError, ReadOutcome, ReadPiece};
pub use recovery::{RecoverError, RecoveryReport};
pub use repair::{GapError, Loss, RepairError};
pub use retention::Retention;
pub use scrub::{ScrubConfig, ScrubProgress};
pub use segment::SegmentInfo;
pub use store::Store;
pub use superblock::{Runs, Superblock, SuperblockError};
pub use transactions::queries::{DescribedProducer, ProducerStatus, UnmarkedTransaction};
pub use transactions::{AbortedRange, OpenTransaction};
