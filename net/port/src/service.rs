//! What a state machine implements to be run: one instance per core.

use std::net::SocketAddr;
use std::sync::Arc;

use highwater_base::account::Accounts;
use highwater_base::disk::{DiskCompletion, FileId};
use highwater_base::{CoreId, Now};

use crate::bill::Footprint;
use crate::connect::ConnectError;
use crate::connection::{CloseReason, ConnectionId, ConnectionInfo};
use crate::frame::{Diversion, Frame, FrameVerdict};
use crate::gauges::CoreGauges;
use crate::outbox::Outbox;

/// A user signal to the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UserSignal {
    /// SIGUSR1: report the counters.
    Counters,
}

/// One core's state machine. Calls never overlap; each may fill the outbox, which is carried out at
/// the end of the turn.
pub trait Service: Sized + 'static {
    /// What cores send each other.
    type Message: Send + 'static;

    /// The accounts to which the host charges the buffers of connections. The host asks once.
    fn accounts(&self) -> Arc<Accounts> {
        Accounts::of_one_core()
    }

    /// The memory of the service that closing a connection would free.
    fn footprint(&self, _connection: ConnectionId) -> Footprint {
        Footprint::default()
    }

    /// Whether a request has a small response, so that it need not wait while its party has no room.
    fn has_small_response(&self, _frame: &[u8]) -> bool {
        false
    }

    /// Whether a client's request runs at once. The others share slices of time, between which the host
    /// serves new inputs.
    fn is_urgent(&self, _frame: &[u8]) -> bool {
        true
    }

    /// The core runs; there has been no input yet.
    fn on_start(&mut self, now: Now, out: &mut Outbox<Self::Message>);

    /// A listener has accepted a connection.
    fn on_connection(
        &mut self,
        now: Now,
        connection: ConnectionId,
        info: &ConnectionInfo,
        out: &mut Outbox<Self::Message>,
    );

    /// A client has presented a trusted certificate. This directly follows `on_connection`. `names` has
    /// the attributes of the subject, like `OU=a`, and the alternative names, like `DNS:a`.
    fn on_certificate(
        &mut self,
        _connection: ConnectionId,
        _subject: &str,
        _names: &[String],
        _out: &mut Outbox<Self::Message>,
    ) {
    }

    /// The TLS handshake of an accepted connection has failed, so the service never gets the connection.
    /// Or the certificate of an open one has been revoked.
    fn on_failed_handshake(&mut self, _info: &ConnectionInfo, _reason: &str) {}

    /// `Outbox::connect` with this ticket has ended. The connection is like an accepted one from
    /// here on; the frames that arrive on it are replies or requests, as the service has it.
    ///
    /// A service that never connects need not implement it.
    fn on_connected(
        &mut self,
        _now: Now,
        ticket: u64,
        connected: Result<(ConnectionId, ConnectionInfo), ConnectError>,
        _out: &mut Outbox<Self::Message>,
    ) {
        unreachable!("this service does not connect, and ticket {ticket} came back: {connected:?}");
    }

    /// A lookup has ended. There are no addresses if it has failed.
    ///
    /// A service that resolves no names need not implement it.
    fn on_resolved(
        &mut self,
        _now: Now,
        name: &str,
        _addresses: &[SocketAddr],
        _out: &mut Outbox<Self::Message>,
    ) {
        unreachable!("this service resolves no names, and {name} came back");
    }

    /// A datagram has arrived at the node's datagram address; core 0 gets them all. Any may be
    /// late, out of order or there twice, and those that came while the node recovered are
    /// delivered first.
    ///
    /// A service whose node has no such address need not implement it.
    fn on_datagram(
        &mut self,
        _now: Now,
        from: SocketAddr,
        _bytes: &[u8],
        _out: &mut Outbox<Self::Message>,
    ) {
        unreachable!("this service has no datagram address, and {from} sent it a datagram");
    }

    /// A whole frame has arrived.
    fn on_frame(
        &mut self,
        now: Now,
        connection: ConnectionId,
        frame: &Frame<'_>,
        out: &mut Outbox<Self::Message>,
    ) -> FrameVerdict;

    /// The `head` of a large frame of `len` bytes has arrived. The service may provide memory for its bulk.
    /// The frame then follows in [`Service::on_frame`], unless the connection ends.
    fn divert(
        &mut self,
        _now: Now,
        _connection: ConnectionId,
        _head: &[u8],
        _len: usize,
    ) -> Option<Diversion> {
        None
    }

    /// Bytes of an incomplete frame have arrived. A host reports this at least for connections between
    /// nodes, and at least every 10 ms while bytes arrive.
    fn on_partial_frame(&mut self, _now: Now, _connection: ConnectionId) {}

    /// Everything queued on a connection has been handed to the kernel.
    fn on_drained(&mut self, now: Now, connection: ConnectionId, out: &mut Outbox<Self::Message>);

    /// Whether the coming [`Service::on_drained`] may leave work, so that a turn has to end after it.
    fn needs_turn_after_drain(&self, _connection: ConnectionId) -> bool {
        true
    }

    /// The host has to close a connection soon, and asks after each [`Service::on_drained`] whether no
    /// request is in progress. With `is_urgent` the service works towards such a moment.
    fn quiesce(&mut self, _connection: ConnectionId, _is_urgent: bool) -> bool {
        true
    }

    /// A connection is gone.
    fn on_closed(
        &mut self,
        now: Now,
        connection: ConnectionId,
        reason: &CloseReason,
        out: &mut Outbox<Self::Message>,
    );

    /// A connection was handed over by another core, with the state that core sent along.
    fn on_adopted(
        &mut self,
        now: Now,
        connection: ConnectionId,
        info: &ConnectionInfo,
        message: Self::Message,
        out: &mut Outbox<Self::Message>,
    );

    /// A disk request has ended.
    fn on_disk(&mut self, now: Now, completion: DiskCompletion, out: &mut Outbox<Self::Message>);

    /// A message of another core has arrived.
    fn on_message(
        &mut self,
        now: Now,
        from: CoreId,
        message: Self::Message,
        out: &mut Outbox<Self::Message>,
    );

    /// A message of a thread that is no core has arrived; `gauges` is the core's state at this
    /// moment.
    fn on_outside(
        &mut self,
        now: Now,
        gauges: &CoreGauges,
        message: Self::Message,
        out: &mut Outbox<Self::Message>,
    );

    /// A range of a file could not be sent, and its connection was closed for it: at `position` the
    /// device cannot read it, the file has ended, or a batch is corrupt.
    fn on_bad_range(
        &mut self,
        _now: Now,
        _file: FileId,
        _position: u64,
        _out: &mut Outbox<Self::Message>,
    ) {
    }

    /// `next_deadline_ns` has been reached.
    fn on_timer(&mut self, now: Now, out: &mut Outbox<Self::Message>);

    /// When `on_timer` is to be called next, on the monotonic clock.
    fn next_deadline_ns(&self) -> Option<u64>;

    /// All inputs of the turn have been stepped.
    fn end_turn(&mut self, now: Now, out: &mut Outbox<Self::Message>);

    /// The end of a turn and its sends took long, on the monotonic clock.
    fn note_long_end(&mut self, _began_ns: u64, _ended_ns: u64) {}

    /// The process is to end: finish, then call `Outbox::stop`. Comes once, however often it is asked.
    fn on_shutdown(&mut self, now: Now, out: &mut Outbox<Self::Message>);

    /// A user signal; every core gets it.
    fn on_signal(
        &mut self,
        now: Now,
        gauges: &CoreGauges,
        signal: UserSignal,
        out: &mut Outbox<Self::Message>,
    );
}
