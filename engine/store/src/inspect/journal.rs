//! What a crash has left in the journals. Partitions are verified as they will be after the replay.

use highwater_base::disk::{BootDisk, DirectoryEntry, DiskError};

use super::{Finding, FindingKind, VerifyHost};
use crate::journal::{DIRECTORY, JournalImage, Mismatch, find_mismatch};
use crate::read_only::View;
use crate::{LedgerImage, Superblock};

pub(super) fn verify_journals(
    boot: &dyn BootDisk,
    superblock: Option<Superblock>,
    ledgers: &LedgerImage,
    host: &mut dyn VerifyHost,
) -> JournalImage {
    if let Some(Ok(Some(mismatch))) = superblock.map(|it| find_mismatch(boot, &it, ledgers)) {
        host.finding(Finding::of(
            FindingKind::JournalMismatch,
            DIRECTORY,
            mismatch.to_string(),
        ));
        // No startup replays the journal of another node or run.
        if !matches!(mismatch, Mismatch::Lost { .. }) {
            return JournalImage::default();
        }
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

impl AfterReplay<'_> {
    /// The size of a file that the replay makes.
    fn new_size(&self, path: &str) -> Option<u64> {
        let mut files = self.journal.new_files(path);
        files.find_map(|(new, size_bytes)| (new == path).then_some(size_bytes))
    }
}

impl View for AfterReplay<'_> {
    fn read(&self, path: &str, offset: u64, into: &mut [u8]) -> Result<usize, DiskError> {
        let got = match self.new_size(path) {
            Some(size_bytes) => {
                into.fill(0);
                into.len().min(size_bytes.saturating_sub(offset) as usize)
            }
            None => self.boot.read(path, offset, into)?,
        };
        self.journal.put_over(path, offset, &mut into[..got]);
        Ok(got)
    }

    fn list(&self, path: &str) -> Result<Vec<DirectoryEntry>, DiskError> {
        let prefix = format!("{path}/");
        let mut new_files = self.journal.new_files(&prefix).peekable();
        let mut entries = match self.boot.list(path) {
            Err(DiskError::NotFound) if new_files.peek().is_some() => Vec::new(),
            listed => listed?,
        };

        for (file, size_bytes) in new_files {
            let rest = &file[prefix.len()..];
            let (name, is_directory, size_bytes) = match rest.split_once('/') {
                Some((directory, _)) => (directory, true, 0),
                None => (rest, false, size_bytes),
            };
            entries.retain(|it| it.name != name);
            entries.push(DirectoryEntry {
                name: name.to_owned(),
                is_directory,
                size_bytes,
                modified_ms: 0,
            });
        }
        entries.sort();
        Ok(entries)
    }

    fn next_written(&self, path: &str, offset: u64) -> Result<u64, DiskError> {
        let journalled = self.journal.next_position(path, offset).unwrap_or(u64::MAX);
        match self.new_size(path) {
            Some(_) => Ok(journalled),
            None => Ok(self.boot.next_written(path, offset)?.min(journalled)),
        }
    }
}
