//! One arena per core: the memory of its receive buffers and tail windows.
//!
//! A helper thread maps chunks on huge pages and faults them in ahead of use, so a core neither maps nor
//! zeroes memory. There is one helper per NUMA node. It runs on that node's CPUs, so the pages are local.
//!
//! A core that outruns its helper takes a spare chunk, which has small pages. The fault of a huge page can
//! take milliseconds: the kernel may compact memory for it, and a hypervisor has to back all of it.
//!
//! The arena only cuts buffers from its current chunk. Pools reuse them, and a buffer that a pool drops
//! returns its pages to the kernel. So resident memory is what the pools count, one chunk and those ahead.
//!
//! A core that splices drops large buffers all the time. It cuts its small ones from a second chunk, or
//! each of them could keep a huge page in memory.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::thread::Thread;

use highwater_base::buffer::POOL_CLASS_BYTES_MIN;
use highwater_base::buffer::memory::{Arena, Memory, Region, SPLICED_BUFFER_BYTES_MIN};
use highwater_base::limits::{ARENA_CHUNK_BYTES, ARENA_CHUNKS_AHEAD};
use memmap2::{Advice, MmapMut, MmapRaw};
use rtrb::{Consumer, Producer, RingBuffer};

use crate::config::ReactorConfig;
use crate::pinning::run_on;

pub(crate) const HUGE_PAGE_BYTES: usize = 2 << 20;
/// Chunks of a core that are mapped but not resident, for many logs that take a window in the same turn.
const SPARE_CHUNKS: usize = 14;
/// A core takes its first buffers from the heap, so an idle one has no resident chunk.
const LIGHT_USE_BYTES: usize = 2 << 20;

/// A chunk on huge pages takes two faults, and perhaps some for the helper's own memory.
const HUGE_FAULTS_MAX: u64 = 8;

/// Whether a core can replace buffers cheaply: the kernel gives huge pages, and the helper keeps up.
#[derive(Clone, Debug, Default)]
pub(crate) struct FreshPages(Arc<AtomicBool>);

impl FreshPages {
    #[cfg(test)]
    pub fn always_ready() -> FreshPages {
        FreshPages(Arc::new(true.into()))
    }

    pub fn are_ready(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    fn set(&self, are_ready: bool) {
        self.0.store(are_ready, Ordering::Relaxed);
    }
}

/// The page faults of the calling thread so far.
fn page_faults() -> u64 {
    // SAFETY: all zeros is a valid `rusage`, which lives for the call.
    unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        libc::getrusage(libc::RUSAGE_THREAD, &raw mut usage);
        usage.ru_minflt as u64
    }
}

/// [`ARENA_CHUNK_BYTES`] that begin at a huge page.
struct Chunk {
    mapping: MmapRaw,
    offset: usize,
}

impl Chunk {
    /// `pages` is [`Advice::HugePage`] or [`Advice::NoHugePage`].
    fn map(pages: Advice) -> io::Result<Chunk> {
        let mapping = MmapRaw::from(MmapMut::map_anon(ARENA_CHUNK_BYTES + HUGE_PAGE_BYTES)?);
        // Advice fails on kernels that lack it. The memory works all the same.
        let _ = mapping.advise(pages);
        let offset = mapping.as_ptr().align_offset(HUGE_PAGE_BYTES);
        Ok(Chunk { mapping, offset })
    }

    /// Makes the pages resident. This changes no byte, so the core may use them already.
    fn populate(&self) {
        // Each call holds the lock of the address space.
        for at in (0..ARENA_CHUNK_BYTES).step_by(HUGE_PAGE_BYTES) {
            let advice = Advice::PopulateWrite;
            if self
                .mapping
                .advise_range(advice, self.offset + at, HUGE_PAGE_BYTES)
                .is_err()
            {
                break;
            }
        }
        // Its huge pages stay, but khugepaged must not fill the holes that dropped buffers leave.
        let _ = self.mapping.advise(Advice::NoHugePage);
    }
}

impl Region for Chunk {
    unsafe fn release(&self, start: NonNull<u8>, len: usize) {
        // SAFETY: the range is whole pages of this mapping, which nobody uses any more.
        let advise = |advice| unsafe { libc::madvise(start.as_ptr().cast(), len, advice) };
        // The first advice fails in a process that has locked its memory.
        if advise(libc::MADV_DONTNEED) != 0 {
            advise(crate::locked_memory::MADV_DONTNEED_LOCKED);
        }
    }
}

/// The end of a chunk that no buffer has yet.
struct Remainder {
    chunk: Arc<Chunk>,
    len: usize,
}

impl Remainder {
    /// `len` is a multiple of the page size.
    fn cut(&mut self, len: usize) -> Option<Memory> {
        let at = self.chunk.offset + ARENA_CHUNK_BYTES - self.len;
        self.len = self.len.checked_sub(len)?;
        let start = NonNull::new(self.chunk.mapping.as_mut_ptr().wrapping_add(at))?;
        // SAFETY: the range is whole pages of an anonymous mapping, and no longer part of the remainder.
        Some(unsafe { Memory::in_region(self.chunk.clone(), start, len) })
    }
}

impl Drop for Remainder {
    fn drop(&mut self) {
        if self.len > 0 {
            drop(self.cut(self.len));
        }
    }
}

/// Wakes a helper once more when a core has ended, so that the helper ends with its last core.
struct Helper(Thread);

impl Drop for Helper {
    fn drop(&mut self) {
        self.0.unpark();
    }
}

/// The core's end of a [`Supply`].
struct Chunks {
    resident: Consumer<Arc<Chunk>>,
    spare: Consumer<Arc<Chunk>>,
    fresh_pages: FreshPages,
}

/// The arena of one core.
pub(crate) struct CoreArena {
    chunks: Chunks,
    /// Is dropped after `chunks`.
    helper: Helper,
    /// For buffers below `large_bytes_min`, and for the others.
    remainders: [Option<Remainder>; 2],
    large_bytes_min: usize,
    /// The helper has a CPU that no shard uses.
    has_spare_cpu: bool,
    /// Buffers are multiples of this, so that no two share a page.
    unit_bytes: usize,
    requested_bytes: usize,
}

impl Arena for CoreArena {
    fn take(&mut self, bytes: usize) -> Option<Memory> {
        self.requested_bytes = self.requested_bytes.saturating_add(bytes);
        let fits = bytes <= ARENA_CHUNK_BYTES && bytes.is_multiple_of(self.unit_bytes);
        if !fits || self.requested_bytes <= LIGHT_USE_BYTES {
            return None;
        }
        let remainder = &mut self.remainders[usize::from(bytes >= self.large_bytes_min)];
        if let Some(memory) = remainder.as_mut().and_then(|it| it.cut(bytes)) {
            return Some(memory);
        }

        let chunk = self.chunks.resident.pop().or_else(|_| {
            self.chunks.fresh_pages.set(false);
            self.chunks.spare.pop()
        });
        self.helper.0.unpark();
        let mut next = Remainder {
            chunk: chunk.ok()?,
            len: ARENA_CHUNK_BYTES,
        };
        let memory = next.cut(bytes);
        if remainder.as_ref().is_none_or(|it| it.len < next.len) {
            *remainder = Some(next);
        }
        memory
    }

    fn grows_unnoticed(&self) -> bool {
        self.has_spare_cpu && !self.chunks.resident.is_empty()
    }
}

/// The helper's end of one arena.
struct Supply {
    resident: Producer<Arc<Chunk>>,
    spare: Producer<Arc<Chunk>>,
    /// The spare chunks, oldest first. The core may have taken some of them.
    unpopulated: VecDeque<Weak<Chunk>>,
    is_used: bool,
    fresh_pages: FreshPages,
}

fn hand_over(ring: &mut Producer<Arc<Chunk>>, chunk: Arc<Chunk>) {
    assert!(ring.push(chunk).is_ok(), "only this thread fills the ring");
}

impl Supply {
    fn new() -> (Supply, Chunks) {
        let (resident, resident_end) = RingBuffer::new(ARENA_CHUNKS_AHEAD);
        let (spare, spare_end) = RingBuffer::new(SPARE_CHUNKS);
        let mut supply = Supply {
            resident,
            spare,
            unpopulated: VecDeque::new(),
            is_used: false,
            fresh_pages: FreshPages::default(),
        };
        supply.refill_spares();

        let chunks = Chunks {
            resident: resident_end,
            spare: spare_end,
            fresh_pages: supply.fresh_pages.clone(),
        };
        (supply, chunks)
    }

    fn refill_spares(&mut self) {
        while !self.spare.is_full()
            && let Ok(chunk) = Chunk::map(Advice::NoHugePage).map(Arc::new)
        {
            self.unpopulated.push_back(Arc::downgrade(&chunk));
            hand_over(&mut self.spare, chunk);
        }
    }

    /// Populates one chunk, and returns whether one was due.
    fn step(&mut self) -> bool {
        self.is_used |= !self.spare.is_full();
        if !self.is_used {
            return false;
        }
        self.refill_spares();

        // These come first, so that the core needs no further spare chunk.
        if !self.resident.is_full()
            && let Ok(chunk) = Chunk::map(Advice::HugePage)
        {
            let faults_before = page_faults();
            chunk.populate();
            let is_huge = (1..=HUGE_FAULTS_MAX).contains(&(page_faults() - faults_before));
            hand_over(&mut self.resident, Arc::new(chunk));
            self.fresh_pages.set(is_huge);
            return true;
        }

        let is_taken = self.unpopulated.len() > SPARE_CHUNKS - self.spare.slots();
        if is_taken && let Some(chunk) = self.unpopulated.pop_front().and_then(|it| it.upgrade()) {
            chunk.populate();
        }
        is_taken
    }
}

fn supply_all(mut supplies: Vec<Supply>) {
    while !supplies.is_empty() {
        let populated = supplies
            .iter_mut()
            .map(Supply::step)
            .filter(|it| *it)
            .count();
        if populated == 0 {
            std::thread::park();
        }
        supplies.retain(|it| !it.spare.is_abandoned());
    }
}

/// The arenas of all cores, with their helpers.
pub(crate) fn start(config: &ReactorConfig) -> io::Result<Vec<CoreArena>> {
    let plan = config.cpus.clone();
    let nodes = (0..config.cores).map(|core| config.cpus.numa_node_of(core));
    let mut arenas = start_on(nodes, move |node| {
        if let Err(error) = run_on(&plan.helpers_on(node)) {
            tracing::warn!(%error, node, "buffers may not be local to this NUMA node");
        }
    })?;

    for (core, arena) in arenas.iter_mut().enumerate() {
        let node = config.cpus.numa_node_of(core);
        arena.has_spare_cpu = config.cpus.spare.iter().any(|it| it.numa_node == node);
        if config.held_page_bytes_max() > 0 {
            arena.large_bytes_min = SPLICED_BUFFER_BYTES_MIN;
        }
    }
    Ok(arenas)
}

/// The arenas of cores on these NUMA nodes. `settle` moves the calling thread to the CPUs of a node.
fn start_on(
    nodes: impl Iterator<Item = usize>,
    settle: impl Fn(usize) + Clone + Send + 'static,
) -> io::Result<Vec<CoreArena>> {
    let mut supplies: BTreeMap<usize, Vec<Supply>> = BTreeMap::new();
    let ends = Vec::from_iter(nodes.map(|node| {
        let (supply, chunks) = Supply::new();
        supplies.entry(node).or_default().push(supply);
        (node, chunks)
    }));
    let mut helpers = BTreeMap::new();
    for (node, supplies) in supplies {
        let settle = settle.clone();
        let helper = std::thread::Builder::new()
            .name(format!("arena-{node}"))
            .spawn(move || {
                settle(node);
                supply_all(supplies);
            })?;
        helpers.insert(node, helper.thread().clone());
    }
    let arena = |(node, chunks)| CoreArena::new(chunks, helpers[&node].clone());
    Ok(ends.into_iter().map(arena).collect())
}

impl CoreArena {
    fn new(chunks: Chunks, helper: Thread) -> CoreArena {
        // SAFETY: no memory is involved.
        let page_bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as usize;
        CoreArena {
            chunks,
            helper: Helper(helper),
            remainders: [None, None],
            large_bytes_min: usize::MAX,
            has_spare_cpu: false,
            unit_bytes: page_bytes.max(POOL_CLASS_BYTES_MIN),
            requested_bytes: 0,
        }
    }

    pub fn fresh_pages(&self) -> FreshPages {
        self.chunks.fresh_pages.clone()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::rc::Rc;

    use highwater_base::SharedBuffer;
    use highwater_base::buffer::memory::install_arena;
    use highwater_base::prng::Prng;

    use super::*;

    /// Installs an arena whose helper is the test itself.
    fn install() -> Supply {
        let (supply, chunks) = Supply::new();
        install_arena(Box::new(CoreArena::new(chunks, std::thread::current())));
        supply
    }

    /// An arena that notes each chunk before it cuts from it.
    struct Watched(CoreArena, Rc<RefCell<BTreeMap<*const Chunk, Weak<Chunk>>>>);

    impl Arena for Watched {
        fn take(&mut self, bytes: usize) -> Option<Memory> {
            let Chunks {
                resident, spare, ..
            } = &self.0.chunks;
            let next = [resident.peek(), spare.peek()].into_iter().flatten();
            let weak = next.map(|it| (Arc::as_ptr(it), Arc::downgrade(it)));
            self.1.borrow_mut().extend(weak);
            self.0.take(bytes)
        }
    }

    fn resident_bytes(start: *const u8, len: usize) -> usize {
        // SAFETY: no memory is involved.
        let page_bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as usize;
        let mut pages = vec![0u8; len / page_bytes];
        // SAFETY: `pages` has a byte for each page of the range.
        let result = unsafe { libc::mincore(start.cast_mut().cast(), len, pages.as_mut_ptr()) };
        assert_eq!(result, 0);
        pages.iter().filter(|page| **page & 1 == 1).count() * page_bytes
    }

    #[test]
    fn an_idle_core_has_no_resident_chunk_and_a_busy_one_finds_its_pages_ready() {
        let mut supply = install();
        let _light = SharedBuffer::pooled(LIGHT_USE_BYTES);
        assert!(!supply.step());
        let _first = SharedBuffer::pooled(ARENA_CHUNK_BYTES);
        while supply.step() {}
        let buffers =
            [(); ARENA_CHUNKS_AHEAD + 1].map(|()| SharedBuffer::pooled(ARENA_CHUNK_BYTES));
        let resident = buffers.map(|it| resident_bytes(it.bytes().as_ptr(), ARENA_CHUNK_BYTES));
        assert_eq!(resident, [ARENA_CHUNK_BYTES, ARENA_CHUNK_BYTES, 0]);
    }

    #[test]
    fn a_core_that_outruns_its_helper_faults_in_small_pages() {
        let mut supply = install();
        let _light = SharedBuffer::pooled(LIGHT_USE_BYTES);
        let mut buffer = SharedBuffer::pooled(ARENA_CHUNK_BYTES);
        buffer.append(&[1]);
        let resident = || resident_bytes(buffer.bytes().as_ptr(), ARENA_CHUNK_BYTES);
        assert!((1..HUGE_PAGE_BYTES).contains(&resident()), "{}", resident());

        while supply.step() {}
        assert_eq!(resident(), ARENA_CHUNK_BYTES);
    }

    #[test]
    fn churn_keeps_the_bytes_of_every_buffer_and_leaves_no_resident_holes() {
        let (mut supply, ends) = Supply::new();
        let arena = CoreArena::new(ends, std::thread::current());
        let chunks = Rc::default();
        install_arena(Box::new(Watched(arena, Rc::clone(&chunks))));
        let mut prng = Prng::new(1);
        let mut live: Vec<(u8, SharedBuffer)> = Vec::new();
        for mark in 1..=200 {
            let mut buffer = SharedBuffer::pooled(POOL_CLASS_BYTES_MIN << prng.below(9));
            buffer.append(&vec![mark; buffer.capacity()]);
            live.push((mark, buffer));
            while supply.step() {}
            if live.len() > 30 {
                let (mark, buffer) = live.swap_remove(prng.below(30) as usize);
                assert!(
                    buffer.bytes() == vec![mark; buffer.capacity()],
                    "buffer {mark} changed"
                );
            }
        }
        let chunks = chunks.borrow();
        let mapped = chunks.values().filter_map(Weak::upgrade);
        let resident: usize = mapped
            .map(|it| resident_bytes(it.mapping.as_ptr(), it.mapping.len()))
            .sum();
        let used: usize = live.iter().map(|(_, buffer)| buffer.capacity()).sum();
        // The remainder, and the next resident chunk. The arena has not seen the one behind it.
        assert!(
            resident <= used + 2 * ARENA_CHUNK_BYTES,
            "{resident} for {used}"
        );
    }

    #[test]
    fn small_buffers_share_no_huge_page_with_those_that_are_spliced() {
        let (mut supply, ends) = Supply::new();
        let mut arena = CoreArena::new(ends, std::thread::current());
        arena.large_bytes_min = SPLICED_BUFFER_BYTES_MIN;
        install_arena(Box::new(arena));
        let _light = SharedBuffer::pooled(LIGHT_USE_BYTES);

        let pairs = [(); 20].map(|()| {
            while supply.step() {}
            [POOL_CLASS_BYTES_MIN, 1 << 20].map(SharedBuffer::pooled)
        });
        let page = |it: &SharedBuffer| it.bytes().as_ptr().addr() / HUGE_PAGE_BYTES;
        let first = page(&pairs[0][0]);
        assert!(
            pairs
                .iter()
                .all(|[small, large]| page(small) == first && page(large) != first)
        );
    }

    #[test]
    fn an_arena_grows_unnoticed_only_from_chunks_that_a_spare_cpu_has_prepared() {
        let (mut supply, ends) = Supply::new();
        let mut arena = CoreArena::new(ends, std::thread::current());
        assert!(arena.take(ARENA_CHUNK_BYTES).is_some());
        while supply.step() {}
        assert!(!arena.grows_unnoticed());

        arena.has_spare_cpu = true;
        for _ in 0..ARENA_CHUNKS_AHEAD {
            assert!(arena.grows_unnoticed());
            assert!(arena.take(ARENA_CHUNK_BYTES).is_some());
        }
        assert!(!arena.grows_unnoticed());
    }

    #[test]
    fn each_numa_node_has_one_helper_that_moves_there() {
        let (sender, settled) = std::sync::mpsc::channel();
        let settle = move |node| sender.send(node).expect("the test listens");
        let arenas = start_on([0, 2, 0, 2, 2].into_iter(), settle).expect("threads");
        let names = Vec::from_iter(arenas.iter().filter_map(|it| it.helper.0.name()));
        assert_eq!(
            names,
            ["arena-0", "arena-2", "arena-0", "arena-2", "arena-2"]
        );
        drop(arenas);
        // The channel closes when the helpers have ended.
        let mut nodes = Vec::from_iter(settled);
        nodes.sort_unstable();
        assert_eq!(nodes, [0, 2]);
    }
}
