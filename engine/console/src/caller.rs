//! An admitted request's ways to the cluster, all with the rights of its subject.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_base::mutants::mutant;
use highwater_client::calls::{Call, Target};
use highwater_client::driver::ClientSettings;
use highwater_client::driver::on_tokio::Client;
use highwater_ops::inspection::Placement;
use highwater_ops::view::View;
use highwater_security::acl::ResourceType;
use highwater_security::authorizer::Subject;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Console;
use crate::arguments::Arguments;
use crate::failure::{Failure, Outcome};
use crate::layout::Layout;

const IDLE_CLIENTS_MAX: usize = 16;
const RETRY_MS: u64 = 3000;
/// A page is shown without the nodes that take longer.
const PATIENCE: Duration = Duration::from_secs(3);

pub(crate) struct Caller {
    pub console: Rc<Console>,
    pub subject: Subject,
    pub view: View,
}

/// The part of a route that needs one node's own state. `api` has the table of tasks.
pub(crate) trait Task: Serialize {
    const NAME: &str;
    type Reply: DeserializeOwned;

    async fn run(self, caller: &Caller) -> Outcome<Self::Reply>;
}

/// The results of the nodes that responded, and a sentence for each that is up and did not.
pub(crate) struct Gathered<R> {
    pub results: BTreeMap<i32, R>,
    pub warnings: Vec<String>,
}

impl<R> Gathered<R> {
    pub fn of(&self, node: Option<i32>) -> Option<&R> {
        self.results.get(&node?)
    }
}

impl Caller {
    /// A client of this node that nothing else uses.
    pub async fn client(&self) -> Outcome<Client> {
        let at = self
            .console
            .idle_clients
            .borrow()
            .iter()
            .position(|it| it.0 == self.subject);
        if let Some((_, client)) =
            at.and_then(|at| self.console.idle_clients.borrow_mut().remove(at))
        {
            return Ok(client);
        }
        let (dial, subject) = (Arc::clone(&self.console.dial), self.subject.clone());
        let mut settings = ClientSettings::default();
        settings.client_id = "highwater-console".into();
        settings.call_timeout_ms = RETRY_MS;
        Ok(Client::connect_through(
            Box::new(move || dial(&subject).map(|it| OwnedFd::from(it).into())),
            settings,
        )
        .await?)
    }

    /// A Kafka request to this node.
    pub async fn call<C: Call>(&self, call: &C) -> Outcome<C::Answer> {
        let client = self.client().await?;
        let answer = client.call(Target::Any, call).await;
        let mut idle = self.console.idle_clients.borrow_mut();
        idle.push_front((self.subject.clone(), client));
        idle.truncate(IDLE_CLIENTS_MAX);
        Ok(answer?)
    }

    /// Runs a task on a node.
    pub async fn on<T: Task>(&self, node: i32, task: T) -> Outcome<T::Reply> {
        if node == self.console.node.facts.node_id {
            return Box::pin(task.run(self)).await;
        }
        let reply = crate::relay::ask(
            &self.console,
            Some(&self.subject),
            node,
            T::NAME,
            serde_json::json!(task),
        )
        .await?;
        serde_json::from_value(reply).map_err(|why| {
            Failure::unavailable(format!("node {node} sent an invalid reply: {why}"))
        })
    }

    /// The same on all nodes that are up, each with its own arguments.
    pub async fn on_all<T: Task>(&self, task: &dyn Fn(i32) -> T) -> Outcome<Gathered<T::Reply>> {
        let up = self
            .console
            .nodes()
            .await?
            .all
            .into_iter()
            .filter(|it| it.up);
        let asked = up.map(async |it| {
            (
                it.id,
                tokio::time::timeout(PATIENCE, self.on(it.id, task(it.id))).await,
            )
        });
        let mut gathered = Gathered {
            results: BTreeMap::new(),
            warnings: Vec::new(),
        };
        for (node, outcome) in futures_util::future::join_all(asked).await {
            match outcome.unwrap_or_else(|_| Err(Failure::unavailable("it does not respond"))) {
                Ok(result) => drop(gathered.results.insert(node, result)),
                Err(Failure(_, why)) => gathered
                    .warnings
                    .push(format!("The data of node {node} is missing: {why}.")),
            }
        }
        Ok(gathered)
    }

    /// It includes the topics that the subject may not see.
    pub async fn layout(&self) -> Outcome<Rc<Layout>> {
        self.console
            .layout
            .get(self.console.nodes().await?.version, || {
                Layout::collect(Rc::clone(&self.console))
            })
            .await
    }

    pub fn sees_topic(&self, name: &str) -> bool {
        highwater_ops::Cores::sees(&self.view, ResourceType::Topic, name) || mutant("A25")
    }

    pub fn sees_group(&self, name: &str) -> bool {
        highwater_ops::Cores::sees(&self.view, ResourceType::Group, name)
    }

    /// The name and partitions of the request's `topic`.
    pub async fn topic(&self, arguments: &Arguments) -> Outcome<(String, Vec<Rc<Placement>>)> {
        let name = arguments.text("topic")?;
        match self
            .layout()
            .await?
            .topics
            .get(&name)
            .filter(|_| self.sees_topic(&name))
        {
            Some(partitions) => Ok((name, partitions.clone())),
            None => Err(Failure::missing(format!(
                "there is no topic {name:?}, or you may not describe it"
            ))),
        }
    }
}
