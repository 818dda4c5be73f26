//! Spare copies of the small files of a cluster's node that no other node has: `spare/{name}`.
//!
//! | bytes | what |
//! |---|---|
//! | 0..8 | `HWSPARE1` |
//! | 8..12 | CRC32C of what is behind |
//! | 12..20 | the run that wrote it, u64 |
//! | 20.. | the content |
//!
//! Numbers are little endian. The owner of each file decides when its spare is written and believed.

use highwater_base::crc::crc32c;
use highwater_base::disk::{BootDisk, DiskError};

/// Where they are in a data directory.
pub const DIRECTORY: &str = "spare";
const MAGIC: &[u8; 8] = b"HWSPARE1";
const HEADER_BYTES: usize = 20;
/// Longest content that is read.
pub const CONTENT_BYTES_MAX: usize = 64 << 10;

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Spare {
    pub run: u64,
    pub content: Vec<u8>,
}

impl Spare {
    /// Where the spare of a file is.
    #[must_use]
    pub fn path_of(name: &str) -> String {
        format!("{DIRECTORY}/{name}")
    }

    /// The spare of a file; `None` when it is missing, damaged or cannot be read.
    #[must_use]
    pub fn read(boot: &dyn BootDisk, name: &str) -> Option<Spare> {
        let mut bytes = vec![0; HEADER_BYTES + CONTENT_BYTES_MAX];
        let got = boot.read(&Spare::path_of(name), 0, &mut bytes).ok()?;
        let (crc, body) = bytes[..got].strip_prefix(MAGIC)?.split_first_chunk()?;
        let (run, content) = body.split_first_chunk()?;
        (u32::from_le_bytes(*crc) == crc32c(body)).then(|| Spare {
            run: u64::from_le_bytes(*run),
            content: content.to_vec(),
        })
    }

    /// Replaces the spare of a file, durably.
    ///
    /// # Errors
    /// The disk refuses.
    pub fn write(&self, boot: &mut dyn BootDisk, name: &str) -> Result<(), DiskError> {
        boot.write_whole(&Spare::path_of(name), &self.encode())
    }

    /// The bytes of its file.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let body = [&self.run.to_le_bytes()[..], &self.content].concat();
        [&MAGIC[..], &crc32c(&body).to_le_bytes(), &body].concat()
    }
}
