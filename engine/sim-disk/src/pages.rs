//! The contents of one file, in blocks that copies share. A block that was never written reads as
//! zeros; that it was not is known, because the filesystem has to note it when that changes.

use std::rc::Rc;

use highwater_base::zeros::is_zero;

pub const BLOCK: usize = 4096;
/// What a device writes as a whole or not at all.
pub const SECTOR: usize = 512;

type Page = Rc<[u8]>;

#[derive(Clone, Default)]
pub struct Pages {
    size: usize,
    blocks: Rc<Vec<Option<Page>>>,
}

/// The same bytes, whether they were written or not.
impl PartialEq for Pages {
    fn eq(&self, other: &Pages) -> bool {
        let same = |number: usize| match (self.block(number), other.block(number)) {
            (Some(one), Some(other)) => Rc::ptr_eq(one, other) || one == other,
            (Some(one), None) | (None, Some(one)) => is_zero(one),
            (None, None) => true,
        };
        self.size == other.size
            && (Rc::ptr_eq(&self.blocks, &other.blocks) || (0..self.size.div_ceil(BLOCK)).all(same))
    }
}

impl Pages {
    /// A file of reserved blocks, none of them written.
    pub fn reserved(size: usize) -> Pages {
        Pages {
            size,
            blocks: Rc::default(),
        }
    }

    /// A file of written blocks, all zeros.
    pub fn zeros(size: usize) -> Pages {
        let zero: Page = vec![0; BLOCK].into();
        Pages {
            size,
            blocks: Rc::new(vec![Some(zero); size.div_ceil(BLOCK)]),
        }
    }

    /// A file of these bytes.
    pub fn of(bytes: &[u8]) -> Pages {
        let mut pages = Pages::reserved(0);
        for (at, block) in bytes.chunks(BLOCK).enumerate() {
            let mut whole = vec![0; BLOCK];
            whole[..block.len()].copy_from_slice(block);
            pages.write(at * BLOCK, &whole, |_| true);
        }
        pages.size = bytes.len();
        pages
    }

    pub fn size(&self) -> usize {
        self.size
    }

    fn block(&self, number: usize) -> Option<&Page> {
        self.blocks.get(number)?.as_ref()
    }

    pub fn is_written(&self, block: usize) -> bool {
        self.block(block).is_some()
    }

    /// Blocks that hold anything but zeros.
    pub fn written_blocks(&self) -> Vec<u64> {
        let anything = |page: &Page| !is_zero(page);
        let blocks = self.blocks.iter().enumerate();
        let written = blocks.filter(|(_, page)| page.as_ref().is_some_and(anything));
        written.map(|(number, _)| number as u64).collect()
    }

    /// Reads what there is of `into.len()` bytes.
    pub fn read(&self, offset: usize, into: &mut [u8]) -> usize {
        let len = into.len().min(self.size.saturating_sub(offset));
        let (mut from, end) = (offset, offset + len);
        while from < end {
            let to = end.min((from / BLOCK + 1) * BLOCK);
            let part = &mut into[from - offset..to - offset];
            match self.block(from / BLOCK) {
                Some(page) => part.copy_from_slice(&page[from % BLOCK..from % BLOCK + part.len()]),
                None => part.fill(0),
            }
            from = to;
        }
        len
    }

    pub fn bytes(&self, offset: usize, len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        let got = self.read(offset, &mut bytes);
        bytes.truncate(got);
        bytes
    }

    /// Writes whole blocks, of which only some sectors arrive, counted from the first of these.
    pub fn write(&mut self, offset: usize, bytes: &[u8], mut arrives: impl FnMut(usize) -> bool) {
        assert_eq!(
            (offset % BLOCK, bytes.len() % BLOCK),
            (0, 0),
            "whole blocks"
        );
        for (at, new) in bytes.chunks(BLOCK).enumerate() {
            let mut mask = [false; BLOCK / SECTOR];
            for (sector, arrived) in mask.iter_mut().enumerate() {
                *arrived = arrives(at * BLOCK / SECTOR + sector);
            }
            if mask.iter().any(|arrived| *arrived) {
                self.write_block(offset / BLOCK + at, new, &mask);
            }
        }
    }

    fn write_block(&mut self, number: usize, new: &[u8], mask: &[bool]) {
        let former = self.block(number).map_or(&[0; BLOCK][..], |page| page);
        let mut block = Page::from(new);
        for (sector, _) in mask.iter().enumerate().filter(|(_, arrived)| !**arrived) {
            let part = sector * SECTOR..(sector + 1) * SECTOR;
            Rc::make_mut(&mut block)[part.clone()].copy_from_slice(&former[part]);
        }
        let blocks = Rc::make_mut(&mut self.blocks);
        if blocks.len() <= number {
            blocks.resize(number + 1, None);
        }
        blocks[number] = Some(block);
        self.size = self.size.max((number + 1) * BLOCK);
    }

    /// Cuts the file, which consists of whole blocks afterwards. What comes into being again behind the
    /// cut was never written.
    pub fn truncate(&mut self, size: usize) {
        self.shorten(size);
        if size > self.size {
            self.size = size.next_multiple_of(BLOCK);
            Rc::make_mut(&mut self.blocks).resize(self.size / BLOCK, None);
        }
        if let Some(Some(last)) = Rc::make_mut(&mut self.blocks).get_mut(size / BLOCK) {
            let mut block = last.to_vec();
            block[size % BLOCK..].fill(0);
            *last = block.into();
        }
    }

    /// What power loss may leave of a cut: fewer blocks, and in the last one all that was in it.
    pub fn shorten(&mut self, size: usize) {
        let blocks = size.div_ceil(BLOCK);
        if size < self.size {
            self.size = blocks * BLOCK;
            Rc::make_mut(&mut self.blocks).truncate(blocks);
        }
    }
}
