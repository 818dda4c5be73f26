//! Reads the state of one core when somebody outside wants it; nothing here is kept up to date
//! meanwhile.

use std::rc::Rc;

use highwater_base::buffer::costs;
use highwater_port::{ConnectionClass, CoreCounts, CoreGauges, Service};

use crate::allocations::thread_allocations;
use crate::closings;
use crate::core_state::Core;
use crate::counters::thread_counters;
use crate::mailbox::Envelope;
use crate::outside::OUTSIDE_MESSAGES_MAX;
use crate::rings::Inbox;
use crate::runtime::ENVELOPES_IN_A_ROW_MAX;

/// Reads them.
pub(crate) fn read<S: Service>(
    core: &Rc<Core<S>>,
    inbox: &Inbox<Envelope<S::Message>>,
) -> CoreGauges {
    let clients = core.classes.of(ConnectionClass::Client);
    let connections = core.connections.borrow();
    let queued = connections
        .iter()
        .filter(|(_, connection)| connection.info.class == ConnectionClass::Client)
        .map(|(id, connection)| (*id, connection.queued_bytes.get()));
    let send_queues: Vec<_> = queued.filter(|(_, bytes)| *bytes > 0).collect();
    let files = core.files.borrow();
    CoreGauges {
        mail_waiting: inbox.waiting(),
        mail_overflow: core.post.borrow().overflow(),
        send_queue_bytes: send_queues.iter().map(|(_, bytes)| bytes).sum(),
        send_queues,
        send_queue_bytes_max: core.config.send_bytes_max,
        unsent_bytes: core.send_budget.taken(),
        unsent_bytes_max: core.send_budget.bytes_max,
        open_files: files.open_count(),
        open_files_max: core.config.open_files_max,
        durable_in_flight: core.device.durable_in_flight(),
        receive_bytes: clients.receive_budget.taken(),
        receive_bytes_max: core.config.receive_bytes_max,
        file_sends: core.file_turns.wanted(),
        file_sends_max: core.config.cold_reads_in_flight_max,
        process_connections: clients.open(),
        process_connections_max: clients.connections_max(),
        outside_messages_max: OUTSIDE_MESSAGES_MAX,
        mail_in_a_row_max: ENVELOPES_IN_A_ROW_MAX,
        counted: CoreCounts {
            bounds: thread_counters(),
            clients: clients.counts(),
            peers: core.classes.of(ConnectionClass::Peer).counts(),
            unsent_waits: core.send_budget.waits.get(),
            closed: closings::counted(),
            messages: core.post.borrow().sent(),
            copied_bytes: costs::copied_bytes(),
            zeroed_bytes: costs::zeroed_bytes(),
            allocations: thread_allocations(),
        },
    }
}
