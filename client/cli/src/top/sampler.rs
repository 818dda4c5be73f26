//! Asks a cluster what `top` shows: nodes and groups by Kafka's protocol, the rest of each node's
//! operations endpoint, whose address the node tells as its configuration `ops.listener`.
//!
//! Nothing here fails. What does not answer in time becomes a sentence among the view's problems.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_client::calls::{
    ClusterDescription, ConfigResource, DescribeCluster, DescribeConfigs, DescribedBroker,
    FetchMetadata, ListReassignments, Target,
};
use highwater_client::driver::on_tokio::Client;
use highwater_health::Verdict;
use highwater_wire::OPS_LISTENER;

use super::breakdown::{self, ReplicasView};
use super::endpoint::{self, Sample};
use super::view::{History, NodeView, View};
use crate::CommandError;
use crate::group::{Lags, Listing, Summary};
use crate::health::{self, Replicas};
use crate::http::OpsClient;

/// For each kind of question to brokers.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// Every node walks over its partitions for a verdict, so it is renewed less often than the figures.
const VERDICT_MS: u64 = 5_000;
/// Groups that are looked at, in name order; each costs requests.
const GROUPS_MAX: usize = 200;
/// With `advertise = "core"` a node is several brokers, whose ids are its own times this, plus the core.
const BROKERS_PER_NODE: i32 = 1000;

pub(super) struct Sampler {
    client: Client,
    agent: OpsClient,
    given: Vec<String>,
    cluster: ClusterDescription,
    /// The endpoints that brokers have named, until one fails.
    endpoints: BTreeMap<i32, String>,
    histories: BTreeMap<i32, History>,
    lags: Lags,
    under_replicated: Vec<ReplicasView>,
    replicas: Replicas,
    replicas_at_ns: u64,
    verdict: Verdict,
    verdict_at_ns: u64,
}

async fn in_time<T>(asked: impl Future<Output = Result<T, CommandError>>) -> Result<T, String> {
    match tokio::time::timeout(ANSWER_WITHIN, asked).await {
        Ok(answer) => answer.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no response within {} s", ANSWER_WITHIN.as_secs())),
    }
}

impl Sampler {
    /// `given` are endpoints beside those that brokers name.
    pub async fn new(
        client: Client,
        mut agent: OpsClient,
        given: Vec<String>,
    ) -> Result<Sampler, CommandError> {
        given.iter().for_each(|address| agent.add_named(address));
        Ok(Sampler {
            cluster: client.call(Target::Any, &DescribeCluster).await?,
            agent,
            client,
            given,
            endpoints: BTreeMap::new(),
            histories: BTreeMap::new(),
            lags: Lags::default(),
            under_replicated: Vec::new(),
            replicas: Replicas::default(),
            replicas_at_ns: 0,
            verdict: Verdict::default(),
            verdict_at_ns: 0,
        })
    }

    pub async fn view(&mut self) -> View {
        let (client, mut view) = (self.client.clone(), View::default());
        let described =
            in_time(async { Ok(client.call(Target::Any, &DescribeCluster).await?) }).await;
        let is_reached = described.is_ok();
        match described {
            Ok(cluster) => self.cluster = cluster,
            Err(why) => view.problems.push(format!("the cluster: {why}")),
        }
        if is_reached {
            let _ = in_time(self.find_endpoints()).await;
            let replicas = in_time(self.check_replicas()).await;
            view.problems
                .extend(replicas.err().map(|why| format!("replicas: {why}")));
            self.check_health().await;
            let groups = in_time(self.groups(&mut view)).await;
            view.problems
                .extend(groups.err().map(|why| format!("groups: {why}")));
        }
        let failures = self.sample_all().await;
        let mut seen = BTreeSet::new();
        for broker in self.cluster.brokers.clone() {
            let ids = [broker.id, broker.id / BROKERS_PER_NODE];
            let is_ours = |id: &i32| {
                self.histories.contains_key(id)
                    && (*id == broker.id || broker.id >= BROKERS_PER_NODE)
            };
            let id = ids.into_iter().find(is_ours).unwrap_or(broker.id);
            if seen.insert(id) {
                let node = self.node_view(id, &broker, &failures, &mut view.problems);
                view.nodes.push(node);
            }
        }
        view.cluster_id.clone_from(&self.cluster.cluster_id);
        view.timestamp = client.now().wall_ms;
        view.add_up(&self.histories);
        view.break_down(&self.histories);
        view.conditions = self.verdict.conditions().to_vec();
        view.under_replicated.clone_from(&self.under_replicated);
        view
    }

    fn node_view(
        &mut self,
        id: i32,
        broker: &DescribedBroker,
        failures: &BTreeMap<String, String>,
        problems: &mut Vec<String>,
    ) -> NodeView {
        let history = self.histories.get(&id);
        let state = match (broker.fenced, history) {
            (true, _) => "gone",
            (false, None) => "unknown",
            (false, Some(_)) => "there",
        };
        let mut node = NodeView {
            node: id,
            state,
            ..NodeView::default()
        };
        if let Some(history) = history {
            history.describe(&mut node);
        } else if let (false, endpoint) = (broker.fenced, self.endpoints.remove(&broker.id)) {
            let why = match endpoint {
                Some(address) => failures
                    .get(&address)
                    .cloned()
                    .unwrap_or(format!("{address} is another node")),
                None => "it advertises no operations endpoint".to_string(),
            };
            problems.push(format!(
                "node {id}: {why}; see its ops_listen, --ops-address and --ops-config"
            ));
        }
        node
    }

    async fn find_endpoints(&mut self) -> Result<(), CommandError> {
        self.client.refresh(Some(Vec::new())).await?;
        for broker in self.cluster.brokers.iter().filter(|broker| !broker.fenced) {
            if self.endpoints.contains_key(&broker.id) {
                continue;
            }
            let call = DescribeConfigs {
                resource: ConfigResource::Broker(broker.id),
            };
            let entries = self
                .client
                .call(Target::Broker(broker.id), &call)
                .await
                .unwrap_or_default();
            let listener = entries.into_iter().find(|entry| entry.name == OPS_LISTENER);
            let address =
                listener.and_then(|entry| self.agent.add_advertised(&entry.value?, &broker.host));
            self.endpoints
                .extend(address.map(|address| (broker.id, address)));
        }
        Ok(())
    }

    /// Listing all partitions costs the broker time, so a large cluster is asked less often.
    async fn check_replicas(&mut self) -> Result<(), CommandError> {
        if self.client.now().reached(self.replicas_at_ns) {
            let metadata = self
                .client
                .call(Target::Any, &FetchMetadata { topics: None })
                .await?;
            let moving = self
                .client
                .call(Target::Any, &ListReassignments)
                .await
                .unwrap_or_default();
            self.under_replicated = breakdown::under_replicated(&metadata, &moving);
            let replicas = Replicas::of(&metadata, &moving);
            self.replicas_at_ns = self.client.now().plus_ms(replicas.partitions as u64 / 2);
            if std::mem::replace(&mut self.replicas, replicas) != self.replicas {
                self.verdict_at_ns = 0;
            }
        }
        Ok(())
    }

    async fn check_health(&mut self) {
        if self.client.now().reached(self.verdict_at_ns) {
            self.verdict =
                health::verdict(&self.client, &self.cluster, &self.replicas, ANSWER_WITHIN).await;
            let pause_ms = VERDICT_MS + self.replicas.partitions as u64 / 2;
            self.verdict_at_ns = self.client.now().plus_ms(pause_ms);
        }
    }

    async fn groups(&mut self, view: &mut View) -> Result<(), CommandError> {
        let listing = Listing::fetch_once(&self.client, &[]).await?;
        view.problems.extend(listing.gaps);
        let known = listing.groups;
        if known.len() > GROUPS_MAX {
            let all = known.len();
            view.problems.push(format!(
                "{GROUPS_MAX} of {all} groups are shown; see `highwater group list`"
            ));
        }
        self.lags.renew();
        for listed in known.into_values().take(GROUPS_MAX) {
            view.groups
                .push(Summary::of(&self.client, &mut self.lags, listed).await?);
        }
        Ok(())
    }

    /// Asks all endpoints at once, and keeps the histories of the nodes that answer. Returns why others
    /// do not.
    async fn sample_all(&mut self) -> BTreeMap<String, String> {
        let addresses: BTreeSet<String> = self
            .endpoints
            .values()
            .chain(&self.given)
            .cloned()
            .collect();
        let at_ns = self.client.now().monotonic_ns;
        let ask = |address: String| {
            let (agent, asked) = (self.agent.clone(), address.clone());
            (
                address,
                tokio::task::spawn_blocking(move || endpoint::sample(&agent, &asked, at_ns)),
            )
        };
        let asked: Vec<_> = addresses.into_iter().map(ask).collect();
        let (mut samples, mut failures) = (BTreeMap::<i32, Sample>::new(), BTreeMap::new());
        for (address, answer) in asked {
            match answer.await.unwrap_or_else(|error| Err(error.to_string())) {
                // An address on the loopback of another machine may lead to anything here.
                Ok(sample) if sample.node.facts.cluster_id != self.cluster.cluster_id => {}
                Ok(sample) => drop(samples.insert(sample.node.facts.node_id, sample)),
                Err(why) => drop(failures.insert(address, why)),
            }
        }
        self.histories.retain(|id, _| samples.contains_key(id));
        for (id, sample) in samples {
            self.histories.entry(id).or_default().push(sample);
        }
        failures
    }
}
