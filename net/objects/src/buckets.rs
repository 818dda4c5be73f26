//! All buckets of a node: its own, and those from which it attaches topics.

use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use highwater_tiering::bucket::{Operation, Reply};
use highwater_tiering::host::Requests;
use highwater_tiering::{Bucket, TierError};

use crate::objects::Objects;

/// As a [`Bucket`] it is the node's own one, and [`Bucket::other`] gives the rest.
#[derive(Clone, Debug)]
pub struct Buckets {
    pub own: Option<Objects>,
    pub others: Arc<[Objects]>,
}

impl Buckets {
    pub(crate) fn requests(&self) -> Requests {
        let all = self.own.iter().chain(&*self.others).map(Objects::requests);
        all.fold(Requests::default(), |sum, more| Requests {
            get: sum.get + more.get,
            put: sum.put + more.put,
            list: sum.list + more.list,
            delete: sum.delete + more.delete,
            credentials: sum.credentials + more.credentials,
            failed: sum.failed + more.failed,
        })
    }
}

impl Bucket for Buckets {
    fn request(
        &self,
        key: String,
        operation: Operation,
    ) -> LocalBoxFuture<'_, Result<Reply, TierError>> {
        match &self.own {
            Some(own) => own.request(key, operation),
            None => Box::pin(async {
                Err(TierError::Unavailable(
                    "this node has no tier_url".to_owned(),
                ))
            }),
        }
    }

    fn keeps_deleted_keys(&self) -> bool {
        self.own.as_ref().is_some_and(Objects::keeps_deleted_keys)
    }

    fn other(&self, index: usize) -> Option<&dyn Bucket> {
        Some(self.others.get(index)?)
    }
}
