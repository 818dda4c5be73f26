//! Files by id: paths, and descriptors that are opened when first used and closed when too many are
//! open.
//!
//! Each file has up to three descriptors: for direct writes, for direct writes that are their own
//! barrier (O_DSYNC), and a buffered one for sendfile (which would bypass the page cache on a
//! direct one). A file that is detached while sends or operations still need it stays until they
//! are done.

use highwater_base::mutants::mutant;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;

use highwater_base::disk::FileId;
use monoio::fs::File;

/// Which of a file's descriptors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Usage {
    /// Reads and writes by direct I/O.
    Plain,
    /// Direct writes that are their own barrier.
    Durable,
    Send,
}

#[derive(Debug)]
struct Entry {
    path: PathBuf,
    /// Its name until a rename is done.
    former: Option<PathBuf>,
    plain: Option<Rc<File>>,
    durable: Option<Rc<File>>,
    read: Option<Rc<File>>,
    last_use: u64,
    /// Sends and operations queued that name it.
    holds: usize,
    detached: bool,
}

impl Entry {
    fn open_count(&self) -> usize {
        [&self.plain, &self.durable, &self.read]
            .into_iter()
            .flatten()
            .count()
    }

    fn descriptor(&mut self, usage: Usage) -> &mut Option<Rc<File>> {
        match usage {
            Usage::Plain => &mut self.plain,
            Usage::Durable => &mut self.durable,
            Usage::Send => &mut self.read,
        }
    }

    fn close_idle(&mut self) -> usize {
        let mut closed = 0;
        for place in [&mut self.plain, &mut self.durable, &mut self.read] {
            if place
                .as_ref()
                .is_some_and(|file| Rc::strong_count(file) == 1)
            {
                *place = None;
                closed += 1;
            }
        }
        closed
    }
}

/// The files of one core.
#[derive(Debug)]
pub(crate) struct FileTable {
    root: PathBuf,
    entries: BTreeMap<FileId, Entry>,
    open: usize,
    open_max: usize,
    clock: u64,
}

impl FileTable {
    pub fn new(root: PathBuf, open_max: usize) -> FileTable {
        FileTable {
            root,
            entries: BTreeMap::new(),
            open: 0,
            open_max,
            clock: 0,
        }
    }

    /// Descriptors that are open.
    pub fn open_count(&self) -> usize {
        self.open
    }

    /// The path of a request, below the data directory.
    pub fn full_path(&self, path: &str) -> PathBuf {
        self.root.join(path)
    }

    /// The path of a file and the one it may still have.
    pub fn paths(&self, file: FileId) -> Option<(PathBuf, Option<PathBuf>)> {
        let entry = self.entries.get(&file)?;
        Some((entry.path.clone(), entry.former.clone()))
    }

    /// Names a file. For a known id it is another name of the same file: descriptors and sends in
    /// progress keep working.
    pub fn attach(&mut self, file: FileId, path: &str, former: Option<&str>) {
        let path = self.full_path(path);
        let former = former.map(|former| self.full_path(former));
        if let Some(entry) = self.entries.get_mut(&file) {
            entry.path = path;
            entry.former = former;
            entry.detached = false;
            return;
        }
        let entry = Entry {
            path,
            former,
            plain: None,
            durable: None,
            read: None,
            last_use: 0,
            holds: 0,
            detached: false,
        };
        self.entries.insert(file, entry);
    }

    pub fn detach(&mut self, file: FileId) {
        let Some(entry) = self.entries.get_mut(&file) else {
            // An id that is not known is forgotten already.
            return;
        };
        entry.detached = true;
        if entry.holds == 0 || mutant("R07") {
            self.forget(file);
        }
    }

    fn forget(&mut self, file: FileId) {
        if let Some(entry) = self.entries.remove(&file) {
            self.open -= entry.open_count();
        }
    }

    /// Something is queued that names the file: its id stays known until `release`. An id that is
    /// not known cannot be held: whatever names it ends with `NotFound`.
    pub fn hold(&mut self, file: FileId) {
        if let Some(entry) = self.entries.get_mut(&file) {
            entry.holds += 1;
        }
    }

    /// What was queued is done.
    pub fn release(&mut self, file: FileId) {
        let Some(entry) = self.entries.get_mut(&file) else {
            // `hold` did nothing for it either.
            return;
        };
        // Nor did it for an id that has been attached since.
        entry.holds = entry.holds.saturating_sub(1);
        if entry.holds == 0 && entry.detached {
            self.forget(file);
        }
    }

    /// A descriptor that is open. [`crate::opening`] opens the others.
    pub fn get(&mut self, file: FileId, usage: Usage) -> Option<Rc<File>> {
        self.clock += 1;
        let entry = self.entries.get_mut(&file)?;
        entry.last_use = self.clock;
        entry.descriptor(usage).clone()
    }

    /// Keeps a new descriptor, unless its file has been forgotten while it was opened.
    pub fn insert(&mut self, file: FileId, usage: Usage, opened: &Rc<File>) {
        let Some(entry) = self.entries.get_mut(&file) else {
            return;
        };
        let former = entry.descriptor(usage).replace(Rc::clone(opened));
        self.open += usize::from(former.is_none());
        if self.open > self.open_max {
            self.close_least_used();
        }
    }

    /// Closes the least recently used idle descriptors, an eighth of the bound at once.
    fn close_least_used(&mut self) {
        let mut by_use: Vec<(u64, FileId)> = self
            .entries
            .iter()
            .filter(|(_, entry)| entry.holds == 0 && entry.open_count() > 0)
            .map(|(file, entry)| (entry.last_use, *file))
            .collect();
        by_use.sort_unstable();
        let wanted = (self.open_max / 8).max(1);
        let mut closed = 0;
        for (_, file) in by_use {
            if closed >= wanted {
                break;
            }
            if let Some(entry) = self.entries.get_mut(&file) {
                closed += entry.close_idle();
            }
        }
        self.open -= closed;
    }
}
