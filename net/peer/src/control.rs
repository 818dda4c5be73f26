//! Messages that will get more fields, as flatbuffers: `schema/control.fbs` says what is in them.

use flatbuffers::{FlatBufferBuilder, UnionWIPOffset, WIPOffset};
use highwater_base::{ClusterId, CoreId, DiskId, NodeId, Offset};
use highwater_consensus::Incarnation;
use highwater_membership::{Order, Registration, Rejection, Report};

use crate::FrameError;
use crate::control_generated as table;
use crate::frame::Entry;
use crate::hello::{Hello, History};

const OUTDATED: u8 = 1;
const TAKEN: u8 = 2;
const REMOVED: u8 = 3;
const NOBODY: i32 = -1;
/// Longest list in a table. A greeting has at most two entries more than there are voters.
const LIST_MAX: usize = 64;

type Builder = FlatBufferBuilder<'static>;

/// The bytes of a table around this one.
fn finish<T>(mut builder: Builder, body_type: table::Body, body: WIPOffset<T>) -> Vec<u8> {
    let body: Option<WIPOffset<UnionWIPOffset>> = Some(body.as_union_value());
    let control = table::Control::create(&mut builder, &table::ControlArgs { body_type, body });
    builder.finish(control, None);
    builder.finished_data().to_vec()
}

fn encode_history(builder: &mut Builder, history: &History) -> WIPOffset<table::History<'static>> {
    let mut disks = Vec::new();
    for (node, disk) in &history.disks {
        let (node, disk) = (node.0, Some(&table::Id(disk.0)));
        disks.push(table::NodeDisk::create(
            builder,
            &table::NodeDiskArgs { node, disk },
        ));
    }
    let fields = table::HistoryArgs {
        founders: Some(builder.create_vector_from_iter(history.founders.iter().map(|it| it.0))),
        disks: Some(builder.create_vector(&disks)),
        is_member: history.is_member,
        waits_for: history.waits_for.map_or(NOBODY, |node| node.0),
    };
    table::History::create(builder, &fields)
}

pub(crate) fn encode_hello(hello: &Hello) -> Vec<u8> {
    let mut builder = Builder::new();
    let credentials = builder.create_vector(&hello.credentials);
    let recorded = hello.recorded_disks.iter().map(|disk| table::Id(disk.0));
    let history = hello.history.as_ref();
    let fields = table::HelloArgs {
        cluster: Some(&table::Id(hello.cluster.0)),
        node: hello.node.0,
        to: hello.to.0,
        disk: Some(&table::Id(hello.disk.0)),
        starts: hello.starts,
        core: hello.core.0,
        to_core: hello.to_core.0,
        cores: hello.cores,
        protocol_first: hello.protocol.0,
        protocol_last: hello.protocol.1,
        features: hello.features,
        credentials: Some(credentials),
        recorded_disks: Some(builder.create_vector_from_iter(recorded)),
        history: history.map(|history| encode_history(&mut builder, history)),
    };
    let body = table::Hello::create(&mut builder, &fields);
    finish(builder, table::Body::Hello, body)
}

pub(crate) fn encode_register(registration: &Registration) -> Vec<u8> {
    let mut builder = Builder::new();
    let rack = registration.rack.as_ref();
    let (client_host, client_port) = &registration.client_address;
    let fields = table::RegisterArgs {
        node: registration.node.0,
        disk: Some(&table::Id(registration.disk.0)),
        starts: registration.starts,
        cores: registration.cores,
        rack: rack.map(|rack| builder.create_string(rack)),
        address: Some(builder.create_string(&registration.address.to_string())),
        client_host: Some(builder.create_string(client_host)),
        client_port: *client_port,
    };
    let body = table::Register::create(&mut builder, &fields);
    finish(builder, table::Body::Register, body)
}

pub(crate) fn encode_beat(
    from: Incarnation,
    sent_at_ns: u64,
    is_healthy: bool,
    unreachable: &[NodeId],
) -> Vec<u8> {
    let mut builder = Builder::new();
    let unreachable = unreachable.iter().take(LIST_MAX).map(|node| node.0);
    let fields = table::BeatArgs {
        node: from.node.0,
        registration: from.registration,
        sent_at_ns,
        is_fit: is_healthy,
        unreachable: Some(builder.create_vector_from_iter(unreachable)),
    };
    let body = table::Beat::create(&mut builder, &fields);
    finish(builder, table::Body::Beat, body)
}

pub(crate) fn encode_heard(sent_at_ns: u64, upto: Offset) -> Vec<u8> {
    let mut builder = Builder::new();
    let fields = table::HeardArgs {
        sent_at_ns,
        upto: upto.0 as u64,
    };
    let body = table::Heard::create(&mut builder, &fields);
    finish(builder, table::Body::Heard, body)
}

pub(crate) fn encode_refuse(refusal: Rejection) -> Vec<u8> {
    let mut builder = Builder::new();
    let reason = match refusal {
        Rejection::Outdated => OUTDATED,
        Rejection::Taken => TAKEN,
        Rejection::Removed => REMOVED,
    };
    let body = table::Refuse::create(&mut builder, &table::RefuseArgs { reason });
    finish(builder, table::Body::Refuse, body)
}

/// Reads a table, and believes nothing in it.
pub(crate) fn decode(bytes: &[u8]) -> Result<Entry<'static>, FrameError> {
    let control = flatbuffers::root::<table::Control<'_>>(bytes);
    let control = control.map_err(|_| FrameError::Table)?;
    let entry = if let Some(hello) = control.body_as_hello() {
        Entry::Hello(hello_of(hello)?)
    } else if let Some(register) = control.body_as_register() {
        Entry::Report(Report::Register(Registration {
            node: NodeId(register.node()),
            disk: DiskId(register.disk().0),
            starts: register.starts(),
            cores: register.cores(),
            rack: register.rack().map(str::to_owned),
            address: register.address().parse().map_err(|_| FrameError::Table)?,
            client_address: (register.client_host().to_owned(), register.client_port()),
        }))
    } else if let Some(beat) = control.body_as_beat() {
        Entry::Report(Report::Heartbeat {
            from: Incarnation {
                node: NodeId(beat.node()),
                registration: beat.registration(),
            },
            sent_at_ns: beat.sent_at_ns(),
            is_healthy: beat.is_fit(),
            unreachable: list_of(beat.unreachable(), NodeId)?,
        })
    } else if let Some(heard) = control.body_as_heard() {
        let upto = i64::try_from(heard.upto()).map_err(|_| FrameError::Table)?;
        Entry::Order(Order::Heard {
            sent_at_ns: heard.sent_at_ns(),
            upto: Offset(upto),
        })
    } else if let Some(refuse) = control.body_as_refuse() {
        Entry::Order(Order::Refuse(match refuse.reason() {
            OUTDATED => Rejection::Outdated,
            TAKEN => Rejection::Taken,
            REMOVED => Rejection::Removed,
            _ => return Err(FrameError::Table),
        }))
    } else {
        return Err(FrameError::Table);
    };
    Ok(entry)
}

/// An absent list is empty.
fn list_of<T, U>(
    list: Option<impl IntoIterator<Item = T>>,
    convert: impl Fn(T) -> U,
) -> Result<Vec<U>, FrameError> {
    let items = list.into_iter().flatten().take(LIST_MAX + 1);
    let items: Vec<U> = items.map(convert).collect();
    (items.len() <= LIST_MAX)
        .then_some(items)
        .ok_or(FrameError::Table)
}

fn history_of(history: table::History<'_>) -> Result<History, FrameError> {
    Ok(History {
        founders: list_of(history.founders(), NodeId)?,
        disks: list_of(history.disks(), |it| {
            (NodeId(it.node()), DiskId(it.disk().0))
        })?,
        is_member: history.is_member(),
        waits_for: (history.waits_for() != NOBODY).then(|| NodeId(history.waits_for())),
    })
}

fn hello_of(hello: table::Hello<'_>) -> Result<Hello, FrameError> {
    let credentials = hello.credentials();
    Ok(Hello {
        cluster: ClusterId(hello.cluster().0),
        node: NodeId(hello.node()),
        to: NodeId(hello.to()),
        disk: DiskId(hello.disk().0),
        starts: hello.starts(),
        core: CoreId(hello.core()),
        to_core: CoreId(hello.to_core()),
        cores: hello.cores(),
        protocol: (hello.protocol_first(), hello.protocol_last()),
        features: hello.features(),
        credentials: credentials.map_or_else(Vec::new, |it| it.bytes().to_vec()),
        recorded_disks: list_of(hello.recorded_disks(), |disk| DiskId(disk.0))?,
        history: hello.history().map(history_of).transpose()?,
    })
}
