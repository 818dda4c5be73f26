//! Requests between the consoles of two nodes. Nodes trust each other's word on who the caller is.
//!
//! A request and its reply are JSON, cut into messages. The sender waits for a receipt after each message,
//! so that a large record never fills a link that replicates. A lost message fails the request.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use axum::http::StatusCode;
use highwater_ops::inspection::{Found, Inspect, RELAYED_BYTES_MAX};
use highwater_ops::{Answer, OpenQuestion, Question};
use highwater_security::authorizer::Subject;
use highwater_security::groups::Groups;
use highwater_security::{ANONYMOUS, Secret};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::task::spawn_local;

use crate::arguments::Arguments;
use crate::failure::{Failure, Outcome};
use crate::guard::admit_relayed;
use crate::{Console, lag_history};

const HEADER_BYTES: usize = 9;
const DOCUMENT_BYTES_MAX: usize = 160 << 20;
/// With more exchanges in progress, requests of other nodes are dropped.
const EXCHANGES_MAX: usize = 512;
const SILENCE: Duration = Duration::from_secs(10);

/// Bits of a message's first byte. A receipt has neither of the last two.
const FROM_CALLER: u8 = 1;
const FIRST: u8 = 2;
const LAST: u8 = 4;
/// The message is a sample of the sender's history, and has no reply.
const SAMPLE: u8 = 8;

/// The other node, whether it is the caller, and the caller's number for the exchange.
type Key = (i32, bool, u64);

#[derive(Default)]
pub(crate) struct Relay(RefCell<BTreeMap<Key, mpsc::Sender<Part>>>);

type Part = (u8, Vec<u8>);

#[derive(Serialize, Deserialize)]
struct Request {
    principal: String,
    groups: Groups,
    address: IpAddr,
    task: String,
    arguments: Value,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Reply {
    Failed { error: String, status: u16 },
    Done { result: Value },
}

struct Exchange {
    console: Rc<Console>,
    key: Key,
    parts: mpsc::Receiver<Part>,
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.console.relay.0.borrow_mut().remove(&self.key);
    }
}

impl Exchange {
    fn open(console: &Rc<Console>, key: Key) -> Exchange {
        let (sender, parts) = mpsc::channel(1);
        console.relay.0.borrow_mut().insert(key, sender);
        Exchange {
            console: Rc::clone(console),
            key,
            parts,
        }
    }

    fn failure(&self, what: &str) -> Failure {
        Failure::unavailable(format!("node {} {what}", self.key.0))
    }

    async fn post(&self, flags: u8, bytes: &[u8]) -> Outcome<()> {
        let (node, is_reply, number) = self.key;
        let message = [
            &[if is_reply { flags } else { flags | FROM_CALLER }],
            &number.to_le_bytes()[..],
            bytes,
        ]
        .concat();
        match self
            .console
            .inspect(0, Inspect::Relay(node, message))
            .await?
        {
            Found::Relay(true) => Ok(()),
            _ => Err(self.failure("is unreachable")),
        }
    }

    async fn next(&mut self) -> Outcome<Part> {
        tokio::time::timeout(SILENCE, self.parts.recv())
            .await
            .ok()
            .flatten()
            .ok_or_else(|| self.failure("does not respond"))
    }

    async fn send(&mut self, document: impl Serialize) -> Outcome<()> {
        let text = serde_json::to_string(&document).expect("it is data");
        drop(document);
        let (mut rest, mut flags) = (text.as_bytes(), FIRST);
        while let Some(part) = rest.split_off(..RELAYED_BYTES_MAX - HEADER_BYTES) {
            self.post(std::mem::take(&mut flags), part).await?;
            self.next().await?;
        }
        self.post(flags | LAST, rest).await
    }

    async fn receive<T: DeserializeOwned>(&mut self) -> Outcome<T> {
        let mut text = Vec::new();
        while text.len() < DOCUMENT_BYTES_MAX {
            let (flags, part) = self.next().await?;
            text.extend(part);
            if flags & LAST != 0 {
                return serde_json::from_slice(&text)
                    .map_err(|_| self.failure("sent an invalid message"));
            }
            self.post(0, &[]).await?;
        }
        Err(self.failure("sent more than 160 MiB"))
    }

    async fn serve(mut self) -> Outcome<()> {
        let request: Request = self.receive().await?;
        let outcome = async {
            // No route sends this task, and the history is filtered when a caller reads it.
            if request.task == lag_history::TASK {
                let partitions: Vec<_> = Arguments(request.arguments).whole()?;
                return Ok(lag_history::marks_here(&self.console, &partitions)
                    .await?
                    .into());
            }
            let caller = admit_relayed(
                &self.console,
                request.principal,
                request.groups,
                request.address,
            )
            .await?;
            crate::api::serve(&caller, &request.task, &Arguments(request.arguments)).await
        };
        let reply = match outcome.await {
            Ok(result) => Reply::Done { result },
            Err(Failure(status, error)) => Reply::Failed {
                error,
                status: status.as_u16(),
            },
        };
        self.send(reply).await
    }
}

/// Runs a task of [`crate::api::serve`] on another node. Without a subject, this node asks for itself.
pub(crate) async fn ask(
    console: &Rc<Console>,
    subject: Option<&Subject>,
    node: i32,
    task: &str,
    arguments: Value,
) -> Outcome {
    // Random, because a reply may reach the next process.
    let number = Secret::random()
        .expose()
        .iter()
        .fold(0, |number, byte| number << 8 | u64::from(*byte));
    let mut exchange = Exchange::open(console, (node, false, number));
    let request = Request {
        principal: subject.map_or(ANONYMOUS, |it| &it.principal).to_owned(),
        address: subject.map_or([0; 4].into(), |it| it.host),
        groups: subject.map(|it| it.groups.clone()).unwrap_or_default(),
        task: task.to_owned(),
        arguments,
    };
    exchange.send(request).await?;
    match exchange.receive().await? {
        Reply::Failed { error, status } => Err(Failure(
            StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY),
            error,
        )),
        Reply::Done { result } => Ok(result),
    }
}

/// Sends a sample of the history to another node, if its link is up.
pub(crate) async fn send_sample(console: &Console, node: i32, sample: &[u8]) -> Outcome<()> {
    let message = [&[SAMPLE], &[0; HEADER_BYTES - 1][..], sample].concat();
    console
        .inspect(0, Inspect::Relay(node, message))
        .await
        .map(drop)
}

/// Takes the messages that arrive on one core, until the node stops.
pub(crate) async fn listen(console: Rc<Console>, core: u16) {
    while let Ok(cores) = console.node.cores() {
        let (question, answer) = OpenQuestion::new(Question::Inspect(Inspect::Inbox));
        cores.send(core, question);
        let (node, message) = match answer.await {
            Ok(Answer::Found(Found::Inbox(node, message))) => (node, message),
            Ok(Answer::Found(Found::HealthWanted(since_ns))) => {
                console.examiner.request(since_ns);
                continue;
            }
            _ => {
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let Some(([flags, number @ ..], part)) = message.split_first_chunk::<HEADER_BYTES>() else {
            continue;
        };
        if flags & SAMPLE != 0 {
            console.history.borrow_mut().add_copy(node, part);
            continue;
        }
        let (key, open) = (
            (node, flags & FROM_CALLER != 0, u64::from_le_bytes(*number)),
            &console.relay.0,
        );
        if key.1 && flags & FIRST != 0 && open.borrow().len() < EXCHANGES_MAX {
            spawn_local(Exchange::open(&console, key).serve());
        }
        if let Some(exchange) = open.borrow().get(&key) {
            drop(exchange.try_send((*flags, part.to_vec())));
        }
    }
}
