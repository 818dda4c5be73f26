//! Runs the mirrors of a cluster on one of its nodes, which copies the partitions that it leads.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{AbortHandle, abortable};
use highwater_client::ClientError;
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_meta::mirror::{COPIER_ID, Definition, Description, MirroredTopic, State};

use crate::session::Session;
use crate::status::Summary;

/// What a copier needs of its node.
pub trait Host: 'static {
    type Runtime: Runtime;
    /// How often it looks for changes and reports, if there are few partitions.
    const INTERVAL: Duration;

    fn node_id(&self) -> i32;

    /// Whether a broker id stands for this node.
    fn is_here(&self, broker: i32) -> bool;

    fn memory_bytes(&self) -> usize;

    /// A client of this node with this client id.
    fn connect(&self, id: &str)
    -> impl Future<Output = Result<Client<Self::Runtime>, ClientError>>;

    fn connect_source(
        &self,
        mirror: &Definition,
    ) -> impl Future<Output = Result<Client<Self::Runtime>, ClientError>>;

    /// Takes the figures of all mirrors, for the whole cluster.
    fn publish(&self, summaries: Vec<(&Definition, Summary)>);
}

/// A task that ends when this is dropped.
pub(crate) struct Task(AbortHandle);

impl Task {
    pub fn spawn<R: Runtime>(work: impl Future<Output = ()> + 'static) -> Task {
        let (work, handle) = abortable(work);
        R::spawn(async { _ = work.await });
        Task(handle)
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Waits until the node accepts the client.
pub(crate) async fn connect<H: Host>(host: &H, id: &str) -> Client<H::Runtime> {
    loop {
        match host.connect(id).await {
            Ok(client) => return client,
            Err(_) => H::Runtime::sleep(H::INTERVAL).await,
        }
    }
}

/// It never returns.
pub async fn run<H: Host>(host: H) {
    let (host, lane_counter) = (Rc::new(host), Rc::new(()));
    let local = connect(&*host, COPIER_ID).await;
    let (mut sessions, mut known) = (
        BTreeMap::<String, (Rc<Session<H>>, Task)>::new(),
        Description::default(),
    );
    loop {
        // Without a controller the copy goes on as it is.
        if let Ok(found) = crate::describe(&local, "").await {
            sessions.retain(|_, (it, _)| found.mirrors.contains(&it.mirror));
            for mirror in found
                .mirrors
                .iter()
                .filter(|it| it.state != State::Finished)
            {
                let (session, _) = sessions
                    .entry(mirror.name.clone())
                    .or_insert_with(|| Session::start(&host, &local, mirror, &lane_counter));
                if let Err(error) = session.update(&found).await {
                    tracing::debug!(mirror = mirror.name, %error, "the copier retries its report");
                }
            }
            known = found;
        }
        host.publish(
            known
                .mirrors
                .iter()
                .map(|it| {
                    let mut summary = Summary::of_mirror(&known, &it.name, local.now().wall_ms);
                    let session = sessions.get(&it.name);
                    summary.misses_topics = session.is_some_and(|(it, _)| it.misses_topics());
                    (it, summary)
                })
                .collect(),
        );
        H::Runtime::sleep(interval::<H>(&known.topics)).await;
    }
}

/// It grows with the partitions, which bounds the load on the controllers of both clusters.
pub(crate) fn interval<H: Host>(topics: &[MirroredTopic]) -> Duration {
    H::INTERVAL
        + Duration::from_micros(500)
            * topics
                .iter()
                .map(|it| it.partitions.len() as u32)
                .sum::<u32>()
}
