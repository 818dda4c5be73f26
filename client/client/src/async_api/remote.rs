//! Runs steps on a value that cannot leave the client's thread, one after the other.

use std::future::Future;
use std::pin::Pin;

use tokio::sync::{mpsc, oneshot};

use super::RECORDS_WAITING_MAX;
use crate::ClientError;

type Step<T> = Box<dyn for<'a> FnOnce(&'a mut T) -> Pin<Box<dyn Future<Output = ()> + 'a>> + Send>;

/// The caller's end. It is `Send` even if `T` is not.
pub(super) struct Remote<T>(mpsc::Sender<Step<T>>);

/// The end on the client's thread.
pub(super) struct Steps<T>(mpsc::Receiver<Step<T>>);

pub(super) fn channel<T>() -> (Remote<T>, Steps<T>) {
    let (sender, receiver) = mpsc::channel(RECORDS_WAITING_MAX);
    (Remote(sender), Steps(receiver))
}

impl<T> std::fmt::Debug for Remote<T> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("Remote")
    }
}

impl<T: 'static> Remote<T> {
    /// Queues a step. If the future is dropped, the step never runs.
    pub fn post(
        &self,
        step: impl AsyncFnOnce(&mut T) + Send + 'static,
    ) -> impl Future<Output = Result<(), ClientError>> + Send {
        let step: Step<T> = Box::new(move |value| Box::pin(step(value)));
        async move { self.0.send(step).await.map_err(|_| ClientError::Ended) }
    }

    /// Runs a step. Once it is queued, it runs to its end even if the future is dropped.
    pub fn run<A: Send + 'static>(
        &self,
        step: impl AsyncFnOnce(&mut T) -> Result<A, ClientError> + Send + 'static,
    ) -> impl Future<Output = Result<A, ClientError>> + Send {
        let (reply, result) = oneshot::channel();
        let posted = self.post(async move |value| drop(reply.send(step(value).await)));
        async move {
            posted.await?;
            result.await.map_err(|_| ClientError::Ended)?
        }
    }
}

impl<T> Steps<T> {
    /// Returns when the [`Remote`] is dropped and its steps have run.
    pub async fn serve(mut self, value: &mut T) {
        while let Some(step) = self.0.recv().await {
            step(value).await;
        }
    }
}
