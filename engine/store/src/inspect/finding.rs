//! What inspection finds: a place, a kind with a name that stays, what it means, and what recovery
//! would do about it.
//!
//! Damage is what no crash of this program explains. A note is what a crash or a kill leaves behind,
//! or what is not ours; the data is whole.

use highwater_base::Offset;

/// How bad a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Gravity {
    Note,
    Damage,
}

impl Gravity {
    /// Its name in output.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Gravity::Note => "note",
            Gravity::Damage => "damage",
        }
    }
}

/// One finding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Relative to the data directory.
    pub file: String,
    /// Byte position in the file.
    pub position: Option<u64>,
    /// Offset in the log.
    pub offset: Option<Offset>,
    pub kind: FindingKind,
    /// What was found there, with the values.
    pub detail: String,
}

impl Finding {
    /// A finding about a file as a whole.
    pub fn of(kind: FindingKind, file: &str, detail: impl Into<String>) -> Finding {
        Finding {
            file: file.to_string(),
            position: None,
            offset: None,
            kind,
            detail: detail.into(),
        }
    }

    /// The same, at a byte position.
    #[must_use]
    pub fn at(mut self, position: u64) -> Finding {
        self.position = Some(position);
        self
    }

    /// The same, at an offset.
    #[must_use]
    pub fn offset(mut self, offset: Offset) -> Finding {
        self.offset = Some(offset);
        self
    }
}

macro_rules! kinds {
    ($($kind:ident $name:literal $gravity:ident $meaning:literal $recovery:literal)*) => {
        /// Kinds of findings. Their names are stable.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum FindingKind {
            $(#[doc = $meaning] $kind,)*
        }

        impl FindingKind {
            /// Every kind.
            pub const ALL: &[FindingKind] = &[$(FindingKind::$kind),*];

            /// The name in output.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $(FindingKind::$kind => $name,)* }
            }

            /// Damage or note.
            #[must_use]
            pub fn gravity(self) -> Gravity {
                match self { $(FindingKind::$kind => Gravity::$gravity,)* }
            }

            /// What it means.
            #[must_use]
            pub fn meaning(self) -> &'static str {
                match self { $(FindingKind::$kind => $meaning,)* }
            }

            /// What a start on this directory does about it.
            #[must_use]
            pub fn recovery(self) -> &'static str {
                match self { $(FindingKind::$kind => $recovery,)* }
            }
        }
    };
}

kinds! {
    SuperblockCopy "superblock-copy" Damage
        "one of the four copies of the superblock is unreadable; the others still identify the \
         directory"
        "starts as long as enough copies agree, and rewrites all four"
    SuperblockUnreadable "superblock-unreadable" Damage
        "the superblock does not identify the directory"
        "refuses to start; on a standalone node, restore the directory from a backup; on a cluster \
         member, replace the disk"
    LedgerBlock "ledger-block" Damage
        "a block of the marks ledger is corrupt in one copy; the other copy has it"
        "reads the other copy, and rewrites both"
    LedgerUnreadable "ledger-unreadable" Damage
        "marks are lost in both copies, so the log ends are unverified"
        "keeps all valid records; each log begins with its first existing segment"
    JournalBlock "journal-block" Damage
        "a durable block of the journal is corrupt and may still be needed"
        "replays the other blocks; records that only this one held become a hole below the \
         durable mark"
    JournalMismatch "journal-mismatch" Damage
        "the journal is missing after an unclean stop, or belongs to another node or run"
        "refuses to start; mount the journal's device, or put its files back"
    OldCopy "old-copy" Damage
        "a file is from an earlier run of the node than the superblock, or the superblock itself \
         is: an old copy was restored"
        "ignores an old ledger or checkpoint, scans the logs and keeps all valid records; if the \
         superblock is the old one, continues the run number of the newest ledger"
    OldMarks "old-marks" Damage
        "the log continues after the end that the marks ledger recorded at the last clean stop: \
         ledger and superblock are older than the log"
        "keeps the valid records and treats the log end as unverified: more may have been \
         acknowledged"
    CheckpointDamaged "checkpoint-damaged" Damage
        "the checkpoint of the clean stop cannot be read"
        "scans the logs instead, which takes longer"
    CheckpointMismatch "checkpoint-mismatch" Damage
        "the checkpoint of the clean stop contradicts the segments"
        "uses the checkpoint only where the files match it, and scans the log otherwise"
    SegmentHeader "segment-header" Damage
        "the header block of a segment is corrupt or contradicts its file name"
        "rewrites a corrupt header from the file name; ignores a file whose header contradicts \
         its name, and its offsets are lost until it has its own name again; a newer format \
         version takes the partition offline"
    SegmentForeign "segment-foreign" Damage
        "the segment was written for another cluster, topic or partition"
        "ignores the file, and the offsets of its name are lost; move it to where it belongs"
    SegmentSize "segment-size" Damage
        "the file is not a whole number of blocks: it was truncated or extended"
        "ignores the bytes after the last whole block"
    SegmentGap "segment-gap" Damage
        "offsets are missing between two segments: a file or its end is missing"
        "declares a hole and continues after it"
    SegmentOverlap "segment-overlap" Damage
        "a segment begins at an offset that the log before it already holds"
        "refuses to start; move one of the two files away"
    BatchHeader "batch-header" Damage
        "the bytes where a batch should begin are not a batch header"
        "declares a hole up to the next valid batch if it scans the segment; a segment with a \
         matching index or checkpoint is not scanned, and a fetch or the scrubber finds the \
         corruption"
    BatchTruncated "batch-truncated" Damage
        "a batch reaches beyond the end of its file"
        "declares a hole where it scans the segment"
    BatchEpoch "batch-epoch" Damage
        "the batch has another leader epoch than its segment"
        "declares a hole up to the next valid batch if it scans the segment; a segment with a \
         matching index or checkpoint is not scanned, and a fetch or the scrubber finds the \
         corruption"
    BatchOffset "batch-offset" Damage
        "the batch does not continue the offsets of the one before it"
        "declares a hole up to the next valid batch if it scans the segment; a segment with a \
         matching index or checkpoint is not scanned, and a fetch or the scrubber finds the \
         corruption"
    BatchCrc "batch-crc" Damage
        "the bytes of the batch do not have the checksum its producer computed"
        "declares a hole up to the next valid batch if it scans the segment; a segment with a \
         matching index or checkpoint is not scanned, and a fetch or the scrubber finds the \
         corruption"
    BatchField "batch-field" Damage
        "the checksum is right, but a field of the batch header is not one the broker accepts"
        "keeps and serves the batch; consumers may reject it"
    BatchRecords "batch-records" Damage
        "the checksum is right, but the records inside do not decode or contradict the header"
        "keeps and serves the batch; consumers fail at it"
    RecordsMissing "records-missing" Damage
        "the log ends before the durable mark: acknowledged records are lost"
        "declares a hole up to the durable mark"
    PaddingNotZero "padding-not-zero" Damage
        "there are bytes after the last batch, where only zeros belong"
        "does not read them and never treats them as records"
    IndexDamaged "index-damaged" Damage
        "the index file is unreadable"
        "builds the index again by scanning the segment"
    IndexEntry "index-entry" Damage
        "an index entry does not point at a batch, or at one with other values"
        "trusts it unless the segment is scanned; remove the file to have it rebuilt"
    IndexMismatch "index-mismatch" Damage
        "the index's summary of its segment is wrong"
        "builds the index again where it does not fit the next segment; remove the file to be sure"
    ProducersDamaged "producers-damaged" Damage
        "the snapshot of producer sequences is unreadable or contradicts the log"
        "takes an older snapshot and replays the log from there"
    ManifestDamaged "manifest-damaged" Damage
        "the manifest of the compacted records is missing or unreadable"
        "rebuilds it if their files are whole; otherwise all compacted records are a hole"
    PieceDamaged "piece-damaged" Damage
        "bytes of a compacted file differ from the checksum in its manifest"
        "serves the intact batches; a member copies the rest from another replica"
    StrayGeneration "stray-generation" Note
        "compacted files that are unfinished or were replaced"
        "removes them"
    TimesDamaged "times-damaged" Note
        "the times of compaction are unreadable"
        "keeps tombstones for another delete.retention.ms"
    MetadataRecord "metadata-record" Damage
        "a record of the metadata log cannot be decoded"
        "refuses to start"
    GroupRecord "group-record" Damage
        "a record of __consumer_offsets cannot be decoded"
        "does not load the groups of that partition"
    TransactionRecord "transaction-record" Damage
        "a record of __transaction_state cannot be decoded"
        "treats the record as lost"
    Unreadable "unreadable" Damage
        "the disk returned a read error"
        "refuses to start, except for one copy of the marks ledger"
    BatchTimestamp "batch-timestamp" Note
        "a record is newer than the largest timestamp that its producer gave the batch, and \
         compressed batches are not validated (record.validation=uncompressed)"
        "keeps and serves the batch; retention and timestamp lookups use the batch header"
    UncleanStop "unclean-stop" Note
        "the last process was killed or is not known to have stopped"
        "scans the ends of the logs"
    JournalUnsettled "journal-unsettled" Note
        "records are in the journal that may not be in their segments yet; partitions are verified as if \
         they were"
        "writes them there; copy no partition elsewhere before that"
    SuperblockUpdate "superblock-update" Note
        "an update of the superblock was interrupted between its two halves"
        "takes the newer one that two copies agree on"
    LedgerTornTail "ledger-torn-tail" Note
        "the last write of the marks ledger did not finish, in one copy or in both"
        "reads the copy that has it, and ignores it if neither has: nothing depended on it"
    TornTail "torn-tail" Note
        "the last writes did not finish; nothing from here on was acknowledged"
        "truncates the log here and writes zeros"
    TornHeader "torn-header" Note
        "the header block of a segment was being written; nothing in the segment is known to have \
         been acknowledged"
        "rewrites the header, or removes the segment if it is empty"
    TornSegment "torn-segment" Note
        "the segment lies after the end of the log; nothing in it was acknowledged"
        "removes it"
    UnconfirmedTail "unconfirmed-tail" Note
        "whole batches after the durable mark, which lags a little"
        "keeps them"
    PreparedSegment "prepared-segment" Note
        "a preallocated file for the next segment, not used yet"
        "removes it"
    UnnamedSegment "unnamed-segment" Note
        "a segment still has the name of its preallocated file"
        "gives it its final name"
    SegmentBelowStart "segment-below-start" Note
        "the segment lies below the log start: retention or a deletion was about to remove it"
        "removes it"
    NoMarks "no-marks" Note
        "the marks ledger does not know the partition: it is new, or its marks are lost"
        "keeps what is valid"
    IndexMissing "index-missing" Note
        "a sealed segment has no index file"
        "builds it again by scanning the segment"
    IndexStale "index-stale" Note
        "the index file covers the beginning of its segment only: records came after it"
        "builds it again"
    StraySidecar "stray-sidecar" Note
        "an index or a producer snapshot of a missing segment"
        "ignores it"
    UnfinishedFile "unfinished-file" Note
        "a small file was being written when the process ended"
        "ignores it; the next write of that file replaces it"
    DeletedTopic "deleted-topic" Note
        "data of a topic whose deletion is in the metadata log"
        "moves it to quarantine, or removes it where deleted data is not kept"
    UnknownTopic "unknown-topic" Damage
        "the metadata log has neither the topic nor its deletion: it lost records or is an old \
         copy, or the directory was copied here"
        "moves it to quarantine and keeps it; `highwater log quarantine restore` restores it"
    Quarantined "quarantined" Note
        "data of no known topic waits in quarantine until it expires or an operator decides"
        "removes deleted data after delete_retention_hours, keeps unknown data, registers \
         restored topics"
    UnknownFile "unknown-file" Note
        "a file that Highwater did not write"
        "ignores it"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_its_own_name_and_says_what_it_means() {
        let mut names: Vec<&str> = FindingKind::ALL.iter().map(|kind| kind.name()).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), FindingKind::ALL.len());
        for kind in FindingKind::ALL {
            let spelling = |byte: u8| byte.is_ascii_lowercase() || byte == b'-';
            assert!(kind.name().bytes().all(spelling), "{}", kind.name());
            assert!(kind.meaning().len() > 10 && kind.recovery().len() > 5);
        }
    }
}
