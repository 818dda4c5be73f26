//! `log dump` of a journal: its blocks in the order of the file, released ones too, and their entries.

use highwater_base::limits::BLOCK_BYTES;
use highwater_base::zeros::is_zero;
use highwater_store::inspect::{
    journal_beginning_fields, journal_block_fields, journal_entry_fields,
};
use highwater_store::journal::block::{Beginning, ENTRY_HEADER_BYTES, HEADER_BYTES, decode};

use super::LogToolError;
use super::dump::{Dump, disk_error};
use super::line::Line;

impl Dump<'_> {
    pub(super) fn journal(&mut self, path: &str, size_bytes: u64) -> Result<(), LogToolError> {
        let mut block = [0; BLOCK_BYTES];
        for position in (0..size_bytes).step_by(BLOCK_BYTES) {
            let got = self
                .disk
                .read(path, position, &mut block)
                .map_err(disk_error(path))?;
            if is_zero(&block[..got]) {
                continue;
            }
            if !self.take_unit() {
                break;
            }
            self.journal_block(position, &block[..got])?;
        }
        Ok(())
    }

    fn journal_block(&mut self, position: u64, block: &[u8]) -> Result<(), LogToolError> {
        let (line, decoded) = (Line::new("block").with("position", position), decode(block));
        self.line(match &decoded {
            Some((header, entries)) => line
                .with("state", "ok")
                .with("core", header.core.0)
                .with("run", header.run)
                .with("sequence", header.sequence)
                .with("released", header.released)
                .with("completed", header.completed)
                .with("entries", entries.len()),
            None => line
                .with("state", "bad")
                .with("reason", "magic or checksum does not match"),
        })?;
        self.fields(position, block, &journal_block_fields(block))?;
        let mut at = HEADER_BYTES;
        for entry in decoded.into_iter().flat_map(|(_, entries)| entries) {
            let segment = entry.segment;
            self.line(
                Line::new("entry")
                    .with("topic_id", segment.key.topic_id.to_string())
                    .with("partition", segment.key.partition.0)
                    .with("base_offset", segment.base_offset.0)
                    .with("epoch", segment.epoch.0)
                    .with("position", entry.position)
                    .with("length", entry.bytes.len()),
            )?;
            self.fields(
                position + at as u64,
                &block[at..],
                &journal_entry_fields(&block[at..]),
            )?;
            at += ENTRY_HEADER_BYTES;
            if let Some(beginning) = Beginning::of(&entry) {
                self.line(Line::new("beginning").with("topic", &*beginning.topic))?;
                self.fields(
                    position + at as u64,
                    entry.bytes,
                    &journal_beginning_fields(entry.bytes),
                )?;
            }
            at += entry.bytes.len();
        }
        Ok(())
    }
}
