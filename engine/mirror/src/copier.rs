//! Runs the mirrors of a cluster on one of its nodes, which copies the partitions that it leads.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{AbortHandle, abortable};
use highwater_client::ClientError;
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_meta::mirror::{COPIER_ID, Definition, Description, MirroredTopic, State};

use crate::session::Session;
use crate::status::Summary;
use crate::team::Team;

/// What one thread of a copier needs of its node.
pub trait Host: 'static {
    type Runtime: Runtime;
    /// How often it looks for changes and reports, if there are few partitions.
    const INTERVAL: Duration;

    fn node_id(&self) -> i32;

    /// Whether a broker id stands for this node.
    fn is_here(&self, broker: i32) -> bool;

    /// What all threads of the copier on this node share.
    fn team(&self) -> &Arc<Team>;

    /// The index of this thread in the team.
    fn thread(&self) -> usize;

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
    let host = Rc::new(host);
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
                    .or_insert_with(|| Session::start(&host, &local, mirror));
                if let Err(error) = session.update(&found).await {
                    tracing::debug!(mirror = mirror.name, %error, "the copier retries its report");
                }
            }
            known = found;
        }

        if host.thread() == 0 {
            // This node's own reports are newer.
            known.reports.retain(|it| it.node != host.node_id());
            known
                .reports
                .extend(sessions.values().map(|(it, _)| it.report()));
            let (mirrors, now_ms) = (known.mirrors.iter(), local.now().wall_ms);
            host.publish(
                mirrors
                    .map(|it| (it, Summary::of_mirror(&known, &it.name, now_ms)))
                    .collect(),
            );
        }
        H::Runtime::sleep(interval::<H>(&known.topics)).await;
    }
}

/// It grows with the topics and partitions, which bounds the load on both clusters and on their link.
pub(crate) fn interval<H: Host>(topics: &[MirroredTopic]) -> Duration {
    let entries = topics.iter().map(|it| 1 + it.partitions.len() as u32);
    H::INTERVAL + Duration::from_micros(500) * entries.sum::<u32>()
}
