//! Disk requests on their way: each ends at a moment of its own, so that they overtake each other. All
//! cores of a node share one disk; files and requests of each have names of their own there.

use std::collections::BTreeMap;

use highwater_base::disk::{
    DiskCompletion, DiskError, DiskOperation, DiskRequest, DiskToken, FileId,
};
use highwater_base::prng::Prng;
use highwater_base::{CoreId, Now};
use highwater_sim_disk::SimDisk;

/// Shortest and longest time of an ordinary request.
const REQUEST_NS: (u64, u64) = (20_000, 2_000_000);
/// How long a request takes now and then.
const STALL_NS: u64 = 80_000_000;
/// So many times longer a request takes while the device is slow.
const SLOWNESS: u64 = 100;
const EIO: i32 = 5;

#[derive(Debug)]
struct UnderWay {
    core: CoreId,
    /// The core's own name for it.
    token: DiskToken,
    request: DiskRequest,
}

/// The requests of a process that have not ended.
#[derive(Debug, Default)]
pub struct Queue {
    under_way: BTreeMap<u64, UnderWay>,
    files: BTreeMap<(CoreId, FileId), FileId>,
    /// Files to be forgotten once nothing is under way for them.
    detaching: Vec<(CoreId, FileId)>,
    /// Files that are kept for answers.
    held: Vec<(CoreId, FileId)>,
    next: u64,
    next_file: u32,
    /// The next write that ends reports an input/output error; what it has written is anybody's guess.
    pub fails_next_write: bool,
    /// One has.
    pub has_failed: bool,
    /// The device is slow until this moment.
    pub slow_until_ns: u64,
}

fn file_of(operation: &mut DiskOperation) -> Option<&mut FileId> {
    match operation {
        DiskOperation::Attach { file, .. }
        | DiskOperation::Detach { file }
        | DiskOperation::Create { file, .. }
        | DiskOperation::Zero { file, .. }
        | DiskOperation::Write { file, .. }
        | DiskOperation::Truncate { file, .. }
        | DiskOperation::Read { file, .. } => Some(file),
        DiskOperation::WriteWhole { .. }
        | DiskOperation::Rename { .. }
        | DiskOperation::Remove { .. } => None,
    }
}

impl Queue {
    /// The disk's name for a core's file.
    #[must_use]
    pub fn file(&self, core: CoreId, file: FileId) -> Option<FileId> {
        self.files.get(&(core, file)).copied()
    }

    /// Takes a request on. Its number and how long it takes, unless it has no end to report.
    pub fn issue(
        &mut self,
        disk: &mut SimDisk,
        prng: &mut Prng,
        now: Now,
        (core, mut request): (CoreId, DiskRequest),
    ) -> Option<(u64, u64)> {
        if let DiskOperation::Detach { file } = request.operation {
            self.detaching.push((core, file));
            return None;
        }
        let is_attach = matches!(request.operation, DiskOperation::Attach { .. });
        if let Some(file) = file_of(&mut request.operation) {
            if is_attach {
                self.next_file += 1;
                self.files.insert((core, *file), FileId(self.next_file));
            }
            let Some(name) = self.files.get(&(core, *file)) else {
                panic!("{request:x?} is for a file that is not attached");
            };
            *file = *name;
        }
        let token = request.token;
        self.next += 1;
        request.token = DiskToken(self.next);
        if is_attach {
            disk.execute(request);
            return None;
        }
        disk.issued(&request);
        let under_way = UnderWay {
            core,
            token,
            request,
        };
        self.under_way.insert(self.next, under_way);
        let (shortest, longest) = REQUEST_NS;
        let took_ns = shortest + prng.below(longest - shortest);
        let took_ns = match prng.chance(1, 2000) {
            true => STALL_NS,
            false if !now.reached(self.slow_until_ns) => took_ns * SLOWNESS,
            false => took_ns,
        };
        Some((self.next, took_ns))
    }

    /// A request ends: what its core hears of it.
    pub fn end(&mut self, disk: &mut SimDisk, number: u64) -> Option<(CoreId, DiskCompletion)> {
        let ended = self.under_way.remove(&number);
        let ended = ended.expect("a request ends once");
        let is_write = matches!(ended.request.operation, DiskOperation::Write { .. });
        let fails = is_write && std::mem::take(&mut self.fails_next_write);
        self.has_failed |= fails;
        let result = match disk.execute(ended.request) {
            _ if fails => Err(DiskError::Io(EIO)),
            completion => completion?.result,
        };
        self.detach(disk);
        let token = ended.token;
        Some((ended.core, DiskCompletion { token, result }))
    }

    /// Keeps a file open for an answer that names it.
    pub fn hold(&mut self, disk: &mut SimDisk, file: (CoreId, FileId)) {
        if let Some(name) = self.files.get(&file) {
            disk.inode_of(*name);
            self.held.push(file);
        }
    }

    /// The answer was sent, or never will be.
    pub fn release(&mut self, file: (CoreId, FileId)) {
        if let Some(at) = self.held.iter().position(|held| *held == file) {
            self.held.swap_remove(at);
        }
    }

    /// Gives up files that no request needs any more. What a core has just given up may still be sent.
    pub fn detach(&mut self, disk: &mut SimDisk) {
        for (core, file) in std::mem::take(&mut self.detaching) {
            let name = self.files[&(core, file)];
            let mut requests = self.under_way.values_mut();
            let is_busy =
                requests.any(|it| file_of(&mut it.request.operation).is_some_and(|it| *it == name));
            if is_busy || self.held.contains(&(core, file)) {
                self.detaching.push((core, file));
                continue;
            }
            self.files.remove(&(core, file));
            disk.execute(DiskRequest {
                token: DiskToken(0),
                operation: DiskOperation::Detach { file: name },
            });
        }
    }

    /// What is under way when the process ends.
    pub fn take_requests(&mut self) -> Vec<DiskRequest> {
        let under_way = std::mem::take(&mut self.under_way).into_values();
        under_way.map(|it| it.request).collect()
    }
}
