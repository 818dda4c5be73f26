//! The driver against a scripted broker on a real socket: what a broker that does not answer, sends
//! nonsense or loses answers does to links and calls.

#![allow(
    clippy::disallowed_methods,
    reason = "the scripted broker blocks, so it needs threads of its own"
)]

use std::collections::BTreeMap;
use std::future::Future;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use highwater_base::{ErrorCode, TopicId};
use highwater_wire::api_versions::{ApiVersion, ApiVersionsResponse};
use highwater_wire::create_topics::{CreatableTopicResult, CreateTopicsResponse};
use highwater_wire::metadata::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use highwater_wire::{Acks, ApiKey, Array};

use super::any_runtime::{Client, ConsumerHandle, ProducerHandle};
use super::client::Source;
use super::*;
use crate::calls::{CreateTopic, Target};
use crate::connection::RequestHead;
use crate::consumer::{ConsumerSettings, Start};
use crate::error::ClientError;
use crate::metadata::MetadataCache;
use crate::producer::ProducerSettings;
use crate::record::RecordToSend;

/// A runtime that a test can be run on.
trait Harness: Runtime {
    fn block_on<F: Future>(future: F) -> std::io::Result<F::Output>;
}

#[cfg(feature = "monoio")]
impl Harness for on_monoio::Monoio {
    fn block_on<F: Future>(future: F) -> std::io::Result<F::Output> {
        on_monoio::block_on(future)
    }
}

#[cfg(feature = "tokio")]
impl Harness for on_tokio::Tokio {
    fn block_on<F: Future>(future: F) -> std::io::Result<F::Output> {
        on_tokio::block_on(future)
    }
}

/// Makes a test of each function, for each runtime.
macro_rules! on_every_runtime {
    ($($story:ident),* $(,)?) => {
        #[cfg(feature = "monoio")]
        mod monoio_runs {
            $(#[test] fn $story() { super::$story::<super::on_monoio::Monoio>(); })*
        }
        #[cfg(feature = "tokio")]
        mod tokio_runs {
            $(#[test] fn $story() { super::$story::<super::on_tokio::Tokio>(); })*
        }
    };
}

on_every_runtime!(
    a_link_to_a_broker_that_does_not_answer_gives_its_socket_and_tasks_back,
    a_peer_that_speaks_something_else_is_left,
    a_silent_address_does_not_hold_up_the_next,
    a_silent_address_does_not_hide_the_response_of_another,
    a_topic_made_by_an_attempt_whose_answer_was_lost_counts_as_created,
    a_consumer_whose_broker_does_not_know_fetch_fails_instead_of_waiting,
    trouble_ends_when_the_broker_is_back,
    a_runtime_may_end_while_its_client_is_busy,
    a_topic_that_the_broker_does_not_know_at_once_is_waited_for,
    offices_of_a_lost_broker_are_looked_for_elsewhere,
    records_for_a_lost_leader_go_to_the_next_one,
);

/// How long a test waits for what has to happen.
const PATIENCE: Duration = Duration::from_secs(10);
const BROKER_ID: i32 = 1;
/// Nobody answers at its address.
const LOST_ID: i32 = 2;
const TOPIC: &str = "t";

/// What the scripted broker does with a request.
enum Reaction {
    Answer(Vec<u8>),
    /// Keeps the connection and does not answer.
    Ignore,
    /// Ends the connection.
    Close,
}

/// The version that the broker offers of each API it knows.
type Offered = BTreeMap<i16, i16>;

fn offered(apis: &[(ApiKey, i16)]) -> Offered {
    apis.iter()
        .map(|(api, version)| (*api as i16, *version))
        .collect()
}

/// What a broker does not know in its first answers to Metadata.
#[derive(Clone, Copy)]
enum Unknown {
    /// That the topic exists.
    Topic,
    /// That another broker was lost, which was the controller and led the topic.
    Loss,
}

/// Serves `connections`, each on its thread. `react` sees every request that is neither
/// ApiVersions nor Metadata. Returns whether the client ended every connection.
fn broker(
    connections: usize,
    apis: Offered,
    react: impl FnMut(i16) -> Reaction + Send + 'static,
) -> (String, JoinHandle<bool>) {
    broker_that_knows_late((Unknown::Topic, 0), connections, apis, react)
}

/// Like [`broker`]; its first `late` answers to Metadata lack something.
fn broker_that_knows_late(
    (unknown, late): (Unknown, usize),
    connections: usize,
    apis: Offered,
    react: impl FnMut(i16) -> Reaction + Send + 'static,
) -> (String, JoinHandle<bool>) {
    let late = Arc::new(AtomicUsize::new(late));
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    let react = Arc::new(Mutex::new(react));
    let serve = move || {
        let mut serving = Vec::new();
        for _ in 0..connections {
            let (stream, _) = listener.accept().expect("a client");
            stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
            let (apis, react, late) = (apis.clone(), Arc::clone(&react), Arc::clone(&late));
            let mut react = move |api| (react.lock().expect("no panic"))(api);
            serving.push(std::thread::spawn(move || {
                serve_one(stream, address.port(), &apis, (unknown, &late), &mut react)
            }));
        }
        let mut ended = serving.into_iter().map(|one| one.join().expect("no panic"));
        ended.all(|ended| ended)
    };
    (address.to_string(), std::thread::spawn(serve))
}

fn serve_one(
    mut stream: TcpStream,
    port: u16,
    apis: &Offered,
    (unknown, late): (Unknown, &AtomicUsize),
    react: &mut impl FnMut(i16) -> Reaction,
) -> bool {
    loop {
        let mut length = [0; 4];
        if let Err(error) = stream.read_exact(&mut length) {
            // A client that leaves with bytes unread resets the connection.
            return error.kind() != std::io::ErrorKind::WouldBlock;
        }
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        stream.read_exact(&mut frame).expect("a whole request");
        let api = i16::from_be_bytes([frame[0], frame[1]]);
        let reaction = match apis.get(&api) {
            _ if api == ApiKey::ApiVersions as i16 => Reaction::Answer(versions(apis)),
            Some(version) if api == ApiKey::Metadata as i16 => {
                let one_less = |left: usize| left.checked_sub(1);
                let is_late = late.try_update(Ordering::Relaxed, Ordering::Relaxed, one_less);
                let unknown = is_late.is_ok().then_some(unknown);
                Reaction::Answer(metadata(*version, port, unknown, names_topics(&frame)))
            }
            _ => react(api),
        };
        match reaction {
            Reaction::Answer(body) => {
                let mut answer = ((body.len() + 4) as u32).to_be_bytes().to_vec();
                answer.extend_from_slice(&frame[4..8]);
                answer.extend_from_slice(&body);
                stream.write_all(&answer).expect("a client that listens");
            }
            // A descriptor that is never closed keeps the connection, whatever the client does.
            Reaction::Ignore => std::mem::forget(stream.try_clone()),
            Reaction::Close => return false,
        }
    }
}

fn versions(apis: &Offered) -> Vec<u8> {
    let apis: Vec<ApiVersion> = apis
        .iter()
        .map(|(api, version)| ApiVersion {
            api_key: *api,
            min_version: *version,
            max_version: *version,
        })
        .collect();
    let mut body = Vec::new();
    ApiVersionsResponse {
        api_keys: Array::from(&apis),
        ..Default::default()
    }
    .encode(3, &mut body)
    .expect("fits");
    body
}

/// Whether a request for metadata, behind its header and the name of the client, is about any topic.
fn names_topics(frame: &[u8]) -> bool {
    let name_bytes = usize::from(u16::from_be_bytes([frame[8], frame[9]]));
    frame[10 + name_bytes..][..4] != [0; 4]
}

fn metadata(version: i16, port: u16, unknown: Option<Unknown>, names_topics: bool) -> Vec<u8> {
    let broker = |node_id, port| MetadataResponseBroker {
        node_id,
        host: "127.0.0.1",
        port,
        rack: None,
    };
    let brokers = [broker(BROKER_ID, i32::from(port)), broker(LOST_ID, 1)];
    let in_office = match unknown {
        Some(Unknown::Loss) => LOST_ID,
        Some(Unknown::Topic) | None => BROKER_ID,
    };
    let partitions = [MetadataResponsePartition {
        leader_id: in_office,
        ..Default::default()
    }];
    let (code, partitions) = match unknown {
        Some(Unknown::Topic) => (ErrorCode::UnknownTopicOrPartition, &[][..]),
        Some(Unknown::Loss) | None => (ErrorCode::None, &partitions[..]),
    };
    let topics = [MetadataResponseTopic {
        error_code: code.code(),
        name: Some(TOPIC),
        topic_id: TopicId([1; 16]),
        partitions: Array::from(partitions),
        ..Default::default()
    }];
    let mut body = Vec::new();
    MetadataResponse {
        brokers: Array::from(&brokers),
        controller_id: in_office,
        topics: Array::from(&topics[..usize::from(names_topics)]),
        ..Default::default()
    }
    .encode(version, &mut body)
    .expect("fits");
    body
}

/// An answer to CreateTopics.
fn created(code: ErrorCode) -> Vec<u8> {
    let topics = [CreatableTopicResult {
        name: TOPIC,
        error_code: code.code(),
        ..Default::default()
    }];
    let mut body = Vec::new();
    CreateTopicsResponse {
        topics: Array::from(&topics),
        ..Default::default()
    }
    .encode(2, &mut body)
    .expect("fits");
    body
}

fn settings() -> ClientSettings {
    ClientSettings {
        request_timeout_ms: 200,
        connect_timeout_ms: 200,
        ..ClientSettings::default()
    }
}

/// Lets the tasks of a link do what they have to.
async fn within_patience<R: Runtime>(done: impl Fn() -> bool) {
    for _ in 0..PATIENCE.as_millis() {
        if done() {
            return;
        }
        R::sleep(Duration::from_millis(1)).await;
    }
}

fn a_link_to_a_broker_that_does_not_answer_gives_its_socket_and_tasks_back<R: Harness>() {
    let apis = offered(&[(ApiKey::CreateTopics, 2)]);
    let (address, served) = broker(1, apis, |_| Reaction::Ignore);
    R::block_on(async {
        let link = Link::open::<R>(&address, "test", PATIENCE)
            .await
            .expect("it answers ApiVersions");
        let head = RequestHead::new(ApiKey::CreateTopics, 2);
        let answer = link.send(head, |_| Ok(())).expect("it has room");
        let timeout = Duration::from_millis(50);
        let late = link.within::<R>(timeout, "the request", answer).await;
        assert!(matches!(late, Err(ClientError::Timeout { .. })), "{late:?}");
        // The tasks hold the link as long as they live.
        within_patience::<R>(|| Rc::strong_count(&link) == 1).await;
        assert_eq!(Rc::strong_count(&link), 1, "both tasks ended");
    })
    .expect("a runtime");
    assert!(served.join().expect("no panic"), "the client left");
}

fn a_peer_that_speaks_something_else_is_left<R: Harness>() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let served = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("a client");
        stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        // A whole frame that answers correlation id 0 with what is no ApiVersions response.
        stream
            .write_all(b"\0\0\0\x06\0\0\0\0xx")
            .expect("a client that listens");
        let mut rest = Vec::new();
        match stream.read_to_end(&mut rest) {
            Ok(_) => true,
            Err(error) => error.kind() != std::io::ErrorKind::WouldBlock,
        }
    });
    let opened = R::block_on(async {
        let opened = Link::open::<R>(&address, "test", PATIENCE).await;
        within_patience::<R>(|| served.is_finished()).await;
        opened.map(|_| ())
    })
    .expect("a runtime");
    assert!(
        matches!(opened, Err(ClientError::Protocol { .. })),
        "{opened:?}"
    );
    assert!(served.join().expect("no panic"), "the client left");
}

fn a_topic_made_by_an_attempt_whose_answer_was_lost_counts_as_created<R: Harness>() {
    let apis = offered(&[(ApiKey::Metadata, 1), (ApiKey::CreateTopics, 2)]);
    let mut attempts = 0;
    // Connections: the bootstrap, the controller, the controller again.
    let (address, served) = broker(3, apis, move |_| {
        attempts += 1;
        if attempts == 1 {
            return Reaction::Close;
        }
        Reaction::Answer(created(ErrorCode::TopicAlreadyExists))
    });
    let created = R::block_on(async {
        let client = Client::<R>::connect(&address, settings()).await?;
        let call = create_topic();
        client.call(Target::Controller, &call).await
    })
    .expect("a runtime");
    assert!(created.is_ok(), "{created:?}");
    drop(served);
}

fn a_consumer_whose_broker_does_not_know_fetch_fails_instead_of_waiting<R: Harness>() {
    let apis = offered(&[(ApiKey::Metadata, 1)]);
    let (address, served) = broker(2, apis, |_| Reaction::Ignore);
    let next = R::block_on(async {
        let client = Client::<R>::connect(&address, settings()).await?;
        let settings = ConsumerSettings::default();
        let consumer =
            ConsumerHandle::start(&client, settings, TOPIC, &[0], Start::Offset(0)).await?;
        let next = R::timeout(PATIENCE, consumer.next()).await;
        next.expect("it does not wait for ever")
    })
    .expect("a runtime");
    assert!(
        matches!(next, Err(ClientError::NoCommonVersion { .. })),
        "{next:?}"
    );
    drop(served);
}

fn trouble_ends_when_the_broker_is_back<R: Harness>() {
    let apis = offered(&[(ApiKey::Metadata, 1)]);
    let (address, served) = broker(2, apis, |_| Reaction::Ignore);
    let trouble = R::block_on(async {
        let client = Client::<R>::connect(&address, settings()).await?;
        let down = || ClientError::Connect {
            address: address.clone(),
            reason: "refused".to_string(),
        };
        client.note::<()>(Source::Metadata, &Err(down()));
        client.note::<()>(Source::Broker(BROKER_ID), &Err(down()));
        assert_eq!(client.trouble(), Some(down()));
        assert!(!client.may_use(BROKER_ID), "it has to connect");
        within_patience::<R>(|| client.may_use(BROKER_ID)).await;
        Ok::<_, ClientError>(client.trouble())
    })
    .expect("a runtime");
    assert_eq!(trouble, Ok(None));
    drop(served);
}

/// monoio panics when a task is woken that its runtime is about to drop.
fn a_runtime_may_end_while_its_client_is_busy<R: Harness>() {
    let apis = offered(&[(ApiKey::Metadata, 1)]);
    let (address, served) = broker(1, apis, |_| Reaction::Ignore);
    let connected = R::block_on(async {
        let client = Client::<R>::connect(&address, settings()).await?;
        // The tasks of both have not begun, so they are dropped with the last use of the client,
        // which then wants to end its link.
        let _ = ProducerHandle::start(&client, ProducerSettings::default(), |_| ());
        let _ = ConsumerHandle::idle(&client, ConsumerSettings::default());
        Ok::<_, ClientError>(())
    })
    .expect("a runtime");
    assert_eq!(connected, Ok(()));
    drop(served);
}

fn create_topic() -> CreateTopic {
    CreateTopic {
        name: TOPIC.to_string(),
        partitions: 1,
        ..CreateTopic::default()
    }
}

fn a_silent_address_does_not_hold_up_the_next<R: Harness>() {
    // The kernel accepts connections for it, but nobody reads them.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let (address, served) = broker(1, offered(&[(ApiKey::Metadata, 1)]), |_| Reaction::Ignore);
    let bootstrap = format!("{},{address}", silent.local_addr().expect("an address"));
    let settings = ClientSettings {
        connect_timeout_ms: 3_600_000,
        ..ClientSettings::default()
    };

    let controller = R::block_on(async {
        let client = R::timeout(PATIENCE, Client::<R>::connect(&bootstrap, settings)).await?;
        Some(client.map(|it| it.with_metadata(MetadataCache::controller_id)))
    });

    assert_eq!(controller.expect("a runtime"), Some(Ok(Some(BROKER_ID))));
    drop(served);
}

fn a_silent_address_does_not_hide_the_response_of_another<R: Harness>() {
    let [silent, stranger] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port"));
    let [silent_address, address] =
        [&silent, &stranger].map(|it| it.local_addr().expect("an address"));
    let served = std::thread::spawn(move || {
        let respond = |mut stream: TcpStream| {
            stream.write_all(b"\0\0\0\x06\0\0\0\0xx").expect("a client");
            stream
        };
        // The sockets stay open, so that the client cannot see a reset first.
        Vec::from_iter(stranger.incoming().flatten().take(2).map(respond))
    });
    let settings = ClientSettings {
        connect_timeout_ms: 1_500,
        ..ClientSettings::default()
    };

    for bootstrap in [
        format!("{silent_address},{address}"),
        format!("{address},{silent_address}"),
    ] {
        let connected = R::block_on(Client::<R>::connect(&bootstrap, settings.clone()));
        let error = connected.expect("a runtime").err();
        assert!(
            matches!(error, Some(ClientError::Protocol { .. })),
            "{error:?}"
        );
    }
    served.join().expect("no panic");
}

/// Kafka answers CreateTopics before every broker knows the topic.
fn a_topic_that_the_broker_does_not_know_at_once_is_waited_for<R: Harness>() {
    let apis = offered(&[(ApiKey::Metadata, 1), (ApiKey::CreateTopics, 2)]);
    let react = |_| Reaction::Answer(created(ErrorCode::None));
    // Not known when the client starts, nor at its first request after the creation.
    let (address, served) = broker_that_knows_late((Unknown::Topic, 2), 2, apis, react);
    let known = R::block_on(async {
        let client = Client::<R>::connect(&address, settings()).await?;
        let call = create_topic();
        client.call(Target::Controller, &call).await?;
        client.with_metadata(|metadata| metadata.partition_count(TOPIC))
    })
    .expect("a runtime");
    assert_eq!(known, Ok(1));
    drop(served);
}

/// `topic create` failed with "cannot connect" when it came right after the controller's end.
fn offices_of_a_lost_broker_are_looked_for_elsewhere<R: Harness>() {
    let apis = offered(&[(ApiKey::Metadata, 1), (ApiKey::CreateTopics, 2)]);
    let react = |_| Reaction::Answer(created(ErrorCode::None));
    let (address, served) = broker_that_knows_late((Unknown::Loss, 2), 2, apis, react);
    let done = R::block_on(async {
        let client = Client::<R>::connect(&address, settings()).await?;
        let call = create_topic();
        client.call(Target::Controller, &call).await?;
        client.call_leader(TOPIC, 0, &call).await
    })
    .expect("a runtime");
    assert!(done.is_ok(), "{done:?}");
    drop(served);
}

/// The last records waited for nine seconds when their leader was killed and the next answer still named
/// it: nothing asked again who leads before the broker was listed no more.
fn records_for_a_lost_leader_go_to_the_next_one<R: Harness>() {
    let apis = offered(&[(ApiKey::Metadata, 1), (ApiKey::Produce, 3)]);
    let is_sent = Arc::new(AtomicUsize::new(0));
    let seen = Arc::clone(&is_sent);
    let react = move |api| {
        seen.fetch_add(
            usize::from(api == ApiKey::Produce as i16),
            Ordering::Relaxed,
        );
        Reaction::Ignore
    };
    // The first answer names no topic.
    let (address, served) = broker_that_knows_late((Unknown::Loss, 2), 2, apis, react);
    R::block_on(async {
        let client = Client::<R>::connect(&address, settings()).await?;
        let settings = ProducerSettings {
            acks: Acks::Leader,
            ..ProducerSettings::default()
        };
        let producer = ProducerHandle::start(&client, settings, |_| {});
        producer.send(TOPIC, &RecordToSend::default()).await?;
        within_patience::<R>(|| is_sent.load(Ordering::Relaxed) > 0).await;
        Ok::<(), ClientError>(())
    })
    .expect("a runtime")
    .expect("the topic is known");
    let requests = is_sent.load(Ordering::Relaxed);
    assert!(requests > 0, "the next leader gets them");
    drop(served);
}
