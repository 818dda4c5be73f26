//! Requests of clients whose responses are read from a bucket.

use highwater_tiering::Bucket;
use highwater_tiering::host::{Done, fail, job};

use super::run;
use crate::base::request::Request;
use crate::base::slab::{Key, Slab};
use crate::core::Encoded;
use crate::parts::context::Context;

/// Of one core at once. Further requests fail as if the bucket were down.
const REQUESTS_MAX: usize = 4;
const TOO_MANY: &str = "too many commands are reading it; try again";

/// The requests of this core that wait for their jobs.
#[derive(Debug, Default)]
pub(crate) struct BucketRequests(Slab<Request>);

impl BucketRequests {
    /// Runs `encode` beside the bucket, and sends the response that it writes.
    pub fn start(
        &mut self,
        cx: &mut Context<'_>,
        request: Request,
        encode: impl AsyncFnOnce(&dyn Bucket, &mut Vec<u8>) -> Encoded + Send + 'static,
    ) {
        let ticket = self.0.insert(request).to_ticket();
        let work = job(async move |bucket| {
            let mut bytes = Vec::new();
            if let Err(error) = encode(bucket, &mut bytes).await {
                tracing::error!(%error, "a response about the bucket cannot be encoded");
                bytes.clear();
            }
            Done::Response(ticket, bytes)
        });

        if self.0.len() <= REQUESTS_MAX {
            run(cx, work);
        } else if let Done::Response(_, body) = fail(work, TOO_MANY) {
            self.finish(cx, ticket, &body);
        }
    }

    pub fn finish(&mut self, cx: &mut Context<'_>, ticket: u64, body: &[u8]) {
        let request = self
            .0
            .remove(Key::from_ticket(ticket))
            .expect("a request waits for its job");
        cx.core.respond(&request, cx.out, |_, bytes| {
            bytes.extend_from_slice(body);
            Ok(())
        });
    }
}
