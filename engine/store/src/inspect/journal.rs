//! What a crash has left in the journals. Partitions are verified as they will be after the replay.

use highwater_base::disk::{BootDisk, DirectoryEntry, DiskError};

use super::{Finding, FindingKind, VerifyHost};
use crate::journal::{DIRECTORY, JournalImage, Owner, check_owner};
use crate::read_only::View;
use crate::{LedgerImage, Superblock};

pub(super) fn verify_journals(
    boot: &dyn BootDisk,
    superblock: Option<Superblock>,
    ledgers: &LedgerImage,
    host: &mut dyn VerifyHost,
) -> JournalImage {
    if let (Some(superblock), Ok(owner)) = (superblock, Owner::read(boot))
        && let Err(mismatch) = check_owner(owner, &superblock, ledgers)
    {
        host.finding(Finding::of(
            FindingKind::JournalMismatch,
            DIRECTORY,
            mismatch.to_string(),
        ));
        return JournalImage::default();
    }

    let image = JournalImage::read(boot, ledgers).unwrap_or_else(|failed| {
        host.finding(Finding::of(
            FindingKind::Unreadable,
            &failed.path,
            failed.error.to_string(),
        ));
        JournalImage::default()
    });
    for (path, blocks) in &image.damaged {
        let detail = format!("blocks that are missing: {blocks}");
        host.finding(Finding::of(FindingKind::JournalBlock, path, detail));
    }
    let (segments, bytes) = image.size();
    if segments > 0 {
        let detail = format!("{bytes} bytes for {segments} segments");
        host.finding(Finding::of(
            FindingKind::JournalUnsettled,
            DIRECTORY,
            detail,
        ));
    }
    image
}

/// A disk as it will be after the replay.
pub(super) struct AfterReplay<'a> {
    pub boot: &'a dyn BootDisk,
    pub journal: &'a JournalImage,
}

impl View for AfterReplay<'_> {
    fn read(&self, path: &str, offset: u64, into: &mut [u8]) -> Result<usize, DiskError> {
        let got = self.boot.read(path, offset, into)?;
        self.journal.put_over(path, offset, &mut into[..got]);
        Ok(got)
    }

    fn list(&self, path: &str) -> Result<Vec<DirectoryEntry>, DiskError> {
        self.boot.list(path)
    }

    fn next_written(&self, path: &str, offset: u64) -> Result<u64, DiskError> {
        let journalled = self.journal.next_position(path, offset).unwrap_or(u64::MAX);
        Ok(self.boot.next_written(path, offset)?.min(journalled))
    }
}
