//! The segment files of a core: an id for each, and what it is called.

use highwater_base::LookupMap;
use highwater_base::disk::{DiskOperation, FileId};

use crate::outbox::Outbox;
use crate::tokens::{TokenKind, token};

/// First file id of segments; the smaller ones are the marks ledger's.
const FIRST_ID: u32 = 1 << 16;
/// File ids the store may use end here.
const ID_LIMIT: u32 = 1 << 31;

/// The core a checkpoint or a journal is of.
pub(crate) fn core_of(name: &str) -> Option<u16> {
    name.strip_prefix("core-")?.parse().ok()
}

/// What a file is called, relative to the data directory.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FileName {
    pub path: String,
    /// Its name until a rename that lies ahead or is under way is done.
    pub former: Option<String>,
}

/// The names of attached files. Whoever carries out disk requests knows them as well: each change is a
/// request.
#[derive(Debug)]
pub(crate) struct Files {
    names: LookupMap<FileId, FileName>,
    next_id: u32,
}

impl Default for Files {
    fn default() -> Files {
        Files {
            names: LookupMap::default(),
            next_id: FIRST_ID,
        }
    }
}

impl Files {
    /// Gives a file an id. It need not exist yet.
    pub fn attach(&mut self, path: String, outbox: &mut Outbox) -> FileId {
        assert!(self.next_id < ID_LIMIT, "file ids are used up");
        let file = FileId(self.next_id);
        self.next_id += 1;
        self.rename(file, path, None, outbox);
        file
    }

    /// Says what a file is called; again when a rename lies ahead and when it is done.
    pub fn rename(
        &mut self,
        file: FileId,
        path: String,
        former: Option<String>,
        outbox: &mut Outbox,
    ) {
        let name = FileName {
            path: path.clone(),
            former: former.clone(),
        };
        self.names.insert(file, name);
        let token = token(TokenKind::Background, u32::MAX);
        outbox.request(token, DiskOperation::Attach { file, path, former });
    }

    /// No log has the file any more: returns what it is called on disk while no rename is under way.
    pub fn detach(&mut self, file: FileId, outbox: &mut Outbox) -> String {
        let name = self.names.remove(&file).expect("the file is attached");
        let token = token(TokenKind::Background, u32::MAX);
        outbox.request(token, DiskOperation::Detach { file });
        name.former.unwrap_or(name.path)
    }

    /// What a file is called.
    pub fn name(&self, file: FileId) -> Option<&FileName> {
        self.names.get(&file)
    }

    /// The file with this name.
    pub fn find(&self, path: &str) -> Option<FileId> {
        let mut names = self.names.iter();
        let named = names.find(|(_, name)| name.path == path);
        named.map(|(file, _)| *file)
    }
}
