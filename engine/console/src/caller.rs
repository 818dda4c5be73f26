//! An admitted request's ways to the cluster, all with the rights of its subject.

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
use serde_json::Value;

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

/// The results of the nodes that responded, and a sentence for each that is up and did not.
#[derive(Default)]
pub(crate) struct Gathered {
    pub results: Vec<(i32, Value)>,
    pub warnings: Vec<String>,
}

impl Gathered {
    /// The rows of all results, with their nodes.
    pub fn rows(&self) -> impl Iterator<Item = (i32, &Value)> {
        self.results
            .iter()
            .flat_map(|(node, result)| rows(result).iter().map(|row| (*node, row)))
    }

    pub fn of(&self, node: Option<i32>) -> &Value {
        self.results
            .iter()
            .find(|it| Some(it.0) == node)
            .map_or(&Value::Null, |it| &it.1)
    }
}

pub(crate) fn rows(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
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
        let settings = ClientSettings {
            client_id: "highwater-console".into(),
            call_timeout_ms: RETRY_MS,
            ..Default::default()
        };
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

    /// Runs a task of [`crate::api::run_here`] on a node.
    pub async fn on(&self, node: i32, task: &str, arguments: Value) -> Outcome {
        match node == self.console.node.facts.node_id {
            true => Box::pin(crate::api::run_here(self, task, &Arguments(arguments))).await,
            false => crate::relay::ask(self, node, task, arguments).await,
        }
    }

    /// The same on all nodes that are up, each with its own arguments.
    pub async fn on_all(&self, task: &str, arguments: &dyn Fn(i32) -> Value) -> Outcome<Gathered> {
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
                tokio::time::timeout(PATIENCE, self.on(it.id, task, arguments(it.id))).await,
            )
        });
        let mut gathered = Gathered::default();
        for (node, outcome) in futures_util::future::join_all(asked).await {
            match outcome.unwrap_or_else(|_| Err(Failure::unavailable("it does not respond"))) {
                Ok(result) => gathered.results.push((node, result)),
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
