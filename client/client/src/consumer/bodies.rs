//! The bodies of fetch responses, which batches share instead of copying them.

use std::ops::Range;
use std::rc::Rc;

/// With so many in use, records are copied: a slow partition must not hold many whole responses.
const SHARED_MAX: usize = 8;

/// A part of a body.
#[derive(Clone, Debug)]
pub(crate) struct Piece {
    body: Rc<Vec<u8>>,
    pub range: Range<usize>,
}

impl From<Vec<u8>> for Piece {
    fn from(bytes: Vec<u8>) -> Piece {
        Piece {
            range: 0..bytes.len(),
            body: Rc::new(bytes),
        }
    }
}

impl Piece {
    /// `bytes` lie within `body`, if there is one.
    pub fn of(body: Option<&Rc<Vec<u8>>>, bytes: &[u8]) -> Piece {
        let Some(body) = body else {
            return bytes.to_vec().into();
        };
        let start = bytes.as_ptr().addr() - body.as_ptr().addr();
        Piece {
            body: Rc::clone(body),
            range: start..start + bytes.len(),
        }
    }

    pub fn bytes(&self) -> &[u8] {
        &self.body[self.range.clone()]
    }
}

#[derive(Debug, Default)]
pub(super) struct Bodies(Vec<Rc<Vec<u8>>>);

impl Bodies {
    /// Exchanges `body` for one that nothing uses any more, unless all are in use.
    pub fn share(&mut self, body: &mut Vec<u8>) -> Option<Rc<Vec<u8>>> {
        let is_free = |it: &Rc<Vec<u8>>| Rc::strong_count(it) == 1;
        if self.0.len() < SHARED_MAX && !self.0.iter().any(is_free) {
            self.0.push(Rc::default());
        }
        let free = self.0.iter_mut().find(|it| is_free(it))?;
        std::mem::swap(Rc::get_mut(free)?, body);
        Some(Rc::clone(free))
    }
}
