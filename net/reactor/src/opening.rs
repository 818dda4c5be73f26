//! Opens a core's files on a helper thread, because an open may wait for the lock of a directory.
//!
//! Renames and removals pass through the same queue, so none overtakes an open that was wanted before it.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::fs::OpenOptions;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use highwater_base::disk::{DiskToken, FileId};
use highwater_base::mutants::mutant;
use highwater_port::Service;
use monoio::fs::File;

use crate::blocking::Task;
use crate::config::DirectIo;
use crate::core_state::Core;
use crate::file_table::Usage;
use crate::file_threads::FileThreads;
use crate::probe;
use crate::signal::Signal;

/// Files that one call of the helper opens. Until it returns, they use the core's spare descriptors.
const OPENS_PER_CALL_MAX: usize = 3;

/// The queue of a core. It has one entry at most for each disk request, and two for each send.
#[derive(Default)]
pub(crate) struct Opener {
    queue: RefCell<VecDeque<Queued>>,
    has_work: Signal,
}

enum Queued {
    Open(Wanted),
    Tidy(DiskToken, Task),
}

struct Wanted {
    file: FileId,
    usage: Usage,
    reply: Rc<Reply>,
}

#[derive(Default)]
struct Reply {
    result: Cell<Option<io::Result<Rc<File>>>>,
    is_ready: Signal,
}

impl Opener {
    /// Passes a task on to the disk helper when the earlier opens have ended.
    pub fn tidy(&self, token: DiskToken, task: Task) {
        self.queue.borrow_mut().push_back(Queued::Tidy(token, task));
        self.has_work.set();
    }

    fn request(&self, file: FileId, usage: Usage) -> Rc<Reply> {
        let wanted = Wanted {
            file,
            usage,
            reply: Rc::default(),
        };
        let reply = Rc::clone(&wanted.reply);
        self.queue.borrow_mut().push_back(Queued::Open(wanted));
        self.has_work.set();
        reply
    }
}

impl Wanted {
    fn complete(self, result: io::Result<Rc<File>>) {
        self.reply.result.set(Some(result));
        self.reply.is_ready.set();
    }
}

/// A descriptor of a file that the caller holds. It waits only if the file has to be opened.
pub(crate) async fn open<S: Service>(
    core: &Core<S>,
    file: FileId,
    usage: Usage,
) -> io::Result<Rc<File>> {
    if let Some(open) = core.files.borrow_mut().get(file, usage) {
        return Ok(open);
    }
    let reply = core.opener.request(file, usage);
    reply.is_ready.wait().await;
    reply.result.take().expect("the result precedes the signal")
}

/// Holds a file for a send, and opens it before any removal that may follow.
pub(crate) fn hold_for_send<S: Service>(core: &Core<S>, file: FileId) {
    let mut files = core.files.borrow_mut();
    files.hold(file);
    if files.get(file, Usage::Send).is_none() {
        // An error shows when the send tries again.
        core.opener.request(file, Usage::Send);
    }
}

/// The task that works through the queue.
pub(crate) async fn run<S: Service>(core: Rc<Core<S>>) {
    loop {
        while core.opener.queue.borrow().is_empty() {
            core.opener.has_work.wait().await;
        }
        let (wanted, tasks) = take_next(&core);

        // Tasks wait for this call even without opens. The ring closes their files meanwhile, and a close
        // after the removal would free the blocks on this thread.
        open_all(&core, wanted).await;
        for (token, task) in tasks {
            core.blocking.submit(token, task);
        }
    }
}

/// The next few files that are not open, and the tasks between them.
fn take_next<S: Service>(core: &Core<S>) -> (Vec<Wanted>, Vec<(DiskToken, Task)>) {
    let (mut opens, mut tasks) = (Vec::new(), Vec::new());
    let mut queue = core.opener.queue.borrow_mut();
    while opens.len() < OPENS_PER_CALL_MAX
        && let Some(next) = queue.pop_front()
    {
        match next {
            Queued::Tidy(token, task) => tasks.push((token, task)),
            Queued::Open(wanted) => match core.files.borrow_mut().get(wanted.file, wanted.usage) {
                Some(open) => wanted.complete(Ok(open)),
                None => opens.push(wanted),
            },
        }
    }
    (opens, tasks)
}

async fn open_all<S: Service>(core: &Core<S>, wanted: Vec<Wanted>) {
    let direct = core.config.direct_io;
    let name_of = |it: &Wanted| (core.files.borrow().paths(it.file), it.usage);
    let names: Vec<_> = wanted.iter().map(name_of).collect();
    let open_each = move || -> Vec<_> {
        let results = names.into_iter().map(|(paths, usage)| {
            let (path, former) = paths.ok_or(io::ErrorKind::NotFound)?;
            open_file(&path, former, usage, direct)
        });
        results.collect()
    };
    // SAFETY: the call borrows nothing.
    let results = unsafe { FileThreads::run(open_each) }.await;

    let mut files = core.files.borrow_mut();
    for (wanted, result) in wanted.into_iter().zip(results) {
        let opened = result.and_then(File::from_std).map(Rc::new);
        if let Ok(opened) = &opened {
            files.insert(wanted.file, wanted.usage, opened);
        }
        wanted.complete(opened);
    }
}

fn open_file(
    path: &Path,
    former: Option<PathBuf>,
    usage: Usage,
    direct: DirectIo,
) -> io::Result<std::fs::File> {
    let is_direct = usage != Usage::Send && direct == DirectIo::Direct;
    let mut flags = if is_direct { libc::O_DIRECT } else { 0 };
    if usage == Usage::Durable && !mutant("R01") {
        flags |= libc::O_DSYNC;
    }
    let mut options = OpenOptions::new();
    options
        .read(true)
        .write(usage != Usage::Send)
        .custom_flags(flags);

    // A rename may happen between two attempts, so the final name is tried twice.
    let mut opened = options.open(path);
    for other in former.iter().flat_map(|former| [former.as_path(), path]) {
        if opened
            .as_ref()
            .is_err_and(|it| it.kind() == io::ErrorKind::NotFound)
        {
            opened = options.open(other);
        }
    }
    let opened = opened?;

    if is_direct {
        require_direct(&opened, path)?;
    }
    if usage == Usage::Send {
        // Reading ahead is explicit, and never goes beyond what may be read.
        // SAFETY: no memory is involved.
        unsafe { libc::posix_fadvise(opened.as_raw_fd(), 0, 0, libc::POSIX_FADV_RANDOM) };
    }
    Ok(opened)
}

/// A file that went buffered behind our back (a flag set on it, a mount remounted) would keep in
/// memory what is taken to be on the device: better no write at all.
fn require_direct(opened: &std::fs::File, path: &Path) -> io::Result<()> {
    let facts = probe::of_file(opened)?;
    match probe::why_buffered(&facts) {
        None => Ok(()),
        Some(why) => {
            tracing::error!(
                file = %path.display(),
                %why,
                "the file is opened for direct I/O, which its directory supported at startup; a \
                 restart checks the directories again, or replace the file by a copy without the \
                 flag that prevents direct I/O"
            );
            Err(io::ErrorKind::Unsupported.into())
        }
    }
}
