//! The names of a log's files. They are part of the storage format.

use highwater_base::{Epoch, Offset};

const MANIFEST: &str = "manifest";
const COMPACTION_TIMES: &str = "compaction-times";

/// A file in the directory of a partition or of a generation. The offset is a segment's base offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFile {
    Segment(Offset, Epoch),
    Index(Offset, Epoch),
    /// The producers at the start of a segment.
    Producers(Offset, Epoch),
    /// A segment that is reserved ahead. It gets its final name after its first durable batch.
    Prepared(u32),
    /// Only a generation has one.
    Manifest,
    /// Only a partition has one.
    CompactionTimes,
}

impl LogFile {
    /// The file's path in a log's directory.
    #[must_use]
    pub fn path(self, directory: &str) -> String {
        let of_segment = |base: Offset, epoch: Epoch, extension| {
            format!("{directory}/{:020}-{}.{extension}", base.0, epoch.0)
        };
        match self {
            LogFile::Segment(base, epoch) => of_segment(base, epoch, "log"),
            LogFile::Index(base, epoch) => of_segment(base, epoch, "index"),
            LogFile::Producers(base, epoch) => of_segment(base, epoch, "producers"),
            LogFile::Prepared(number) => format!("{directory}/prepared-{number}.log"),
            LogFile::Manifest => format!("{directory}/{MANIFEST}"),
            LogFile::CompactionTimes => format!("{directory}/{COMPACTION_TIMES}"),
        }
    }

    /// `None` for a foreign name. The store leaves such files alone.
    #[must_use]
    pub fn parse(name: &str) -> Option<LogFile> {
        match name {
            MANIFEST => return Some(LogFile::Manifest),
            COMPACTION_TIMES => return Some(LogFile::CompactionTimes),
            _ => {}
        }
        if let Some(number) = name.strip_prefix("prepared-") {
            return number
                .strip_suffix(".log")?
                .parse()
                .ok()
                .map(LogFile::Prepared);
        }
        let (stem, extension) = name.rsplit_once('.')?;
        let (base, epoch) = stem.split_once('-')?;
        if base.len() != 20 || !base.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let base = Offset(base.parse().ok()?);
        let epoch = Epoch(epoch.parse().ok()?);
        match extension {
            "log" => Some(LogFile::Segment(base, epoch)),
            "index" => Some(LogFile::Index(base, epoch)),
            "producers" => Some(LogFile::Producers(base, epoch)),
            _ => None,
        }
    }

    /// The files beside a segment that recovery can do without: its index, and its producers.
    pub(crate) fn sidecar_paths(directory: &str, base: Offset, epoch: Epoch) -> [String; 2] {
        [LogFile::Index, LogFile::Producers].map(|file| file(base, epoch).path(directory))
    }
}

/// The new path of a file or directory that is replaced, when `taken` such paths exist already.
pub(crate) fn superseded_path(path: &str, taken: u32) -> String {
    match taken {
        0 => format!("{path}.superseded"),
        _ => format!("{path}.{taken}.superseded"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip() {
        let (base, epoch) = (Offset(17), Epoch(2));
        for (file, name) in [
            (LogFile::Segment(base, epoch), "00000000000000000017-2.log"),
            (LogFile::Index(base, epoch), "00000000000000000017-2.index"),
            (
                LogFile::Producers(base, epoch),
                "00000000000000000017-2.producers",
            ),
            (LogFile::Prepared(7), "prepared-7.log"),
            (LogFile::Manifest, "manifest"),
            (LogFile::CompactionTimes, "compaction-times"),
        ] {
            assert_eq!(file.path("d"), format!("d/{name}"));
            assert_eq!(LogFile::parse(name), Some(file));
        }
        for foreign in ["lost+found", "17-2.log", "prepared-x.log", "a.b", ""] {
            assert_eq!(LogFile::parse(foreign), None, "{foreign}");
        }
    }
}
