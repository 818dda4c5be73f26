//! A shard whose inputs are counted, and nothing of the host around it.

use std::net::SocketAddr;

use highwater_base::disk::DiskCompletion;
use highwater_base::{CoreId, Now};
use highwater_broker::message::Message;
use highwater_broker::shard::Shard;
use highwater_port::{
    CloseReason, ConnectError, ConnectionId, ConnectionInfo, CoreGauges, Frame, FrameVerdict,
    Outbox, Service, UserSignal,
};

use crate::Meter;

pub(crate) struct Metered(pub Shard, pub Meter);

macro_rules! inputs {
    ($($name:ident($($argument:ident: $type:ty),*) $(-> $result:ty)?;)*) => {$(
        fn $name(&mut self, now: Now, $($argument: $type,)* out: &mut Outbox<Message>) $(-> $result)? {
            self.1.run(|| self.0.$name(now, $($argument,)* out))
        }
    )*};
}

impl Service for Metered {
    type Message = Message;

    inputs! {
        on_start();
        on_connection(id: ConnectionId, info: &ConnectionInfo);
        on_connected(ticket: u64, connected: Result<(ConnectionId, ConnectionInfo), ConnectError>);
        on_resolved(name: &str, addresses: &[SocketAddr]);
        on_datagram(from: SocketAddr, bytes: &[u8]);
        on_frame(id: ConnectionId, frame: &Frame<'_>) -> FrameVerdict;
        on_drained(id: ConnectionId);
        on_closed(id: ConnectionId, reason: &CloseReason);
        on_adopted(id: ConnectionId, info: &ConnectionInfo, message: Message);
        on_disk(completion: DiskCompletion);
        on_message(from: CoreId, message: Message);
        on_outside(gauges: &CoreGauges, message: Message);
        on_timer();
        end_turn();
        on_shutdown();
        on_signal(gauges: &CoreGauges, signal: UserSignal);
    }

    fn next_deadline_ns(&self) -> Option<u64> {
        self.0.next_deadline_ns()
    }
}
