//! An urgent request overtakes the work that can wait, however much of that there is.

use std::sync::{Arc, Barrier};
use std::time::Duration;

use crate::support::{Client, Node, Script, answer, framed};
use highwater_base::CoreId;
use highwater_port::{ConnectionId, Frame, FrameVerdict, Outbox};

const STEPS: u8 = 20;
/// The step during which the urgent request arrives, and one more if the kernel delivers it late.
const STEPS_AHEAD_MAX: u8 = 2;

/// Responds to `urgent` with the number of long steps so far. `step` is one, and `job` begins many.
struct Steps {
    count: u8,
    /// The first step meets the test here twice, and the test sends in between.
    meeting: Arc<Barrier>,
}

impl Steps {
    fn step(&mut self) {
        if self.count == 0 {
            self.meeting.wait();
            self.meeting.wait();
        }
        self.count += 1;
        std::thread::park_timeout(Duration::from_millis(5));
    }
}

impl Script for Steps {
    type Message = ();

    fn is_urgent(&self, frame: &[u8]) -> bool {
        frame == b"urgent"
    }

    fn frame(
        &mut self,
        from: ConnectionId,
        frame: &Frame<'_>,
        out: &mut Outbox<()>,
    ) -> FrameVerdict {
        match frame.bytes() {
            b"step" => self.step(),
            b"job" => out.continue_later(CoreId(0), ()),
            _ => {}
        }
        answer(out, from, &[self.count]);
        FrameVerdict::Continue
    }

    fn message(&mut self, own: CoreId, (): (), out: &mut Outbox<()>) {
        self.step();
        if self.count < STEPS {
            out.continue_later(own, ());
        }
    }
}

/// Sends `work` on each of so many connections, and returns the steps that precede an urgent request.
fn steps_ahead(connections: u8, work: &[u8]) -> u8 {
    let meeting = Arc::new(Barrier::new(2));
    let shared = Arc::clone(&meeting);
    let node = Node::start(1, move |_| Steps {
        count: 0,
        meeting: Arc::clone(&shared),
    });
    let connect = || {
        let mut client = node.client(0);
        client.send(b"urgent");
        assert_eq!(client.receive(), [0]);
        client
    };
    let mut urgent = connect();
    let mut others: Vec<Client> = (0..connections).map(|_| connect()).collect();

    others.iter_mut().for_each(|it| it.send_raw(work));
    meeting.wait();
    urgent.send(b"urgent");
    meeting.wait();
    let ahead = urgent.receive()[0];

    for other in &mut others {
        assert_eq!(other.receive().len(), 1, "the others are served too");
    }
    node.stop();
    ahead
}

#[test]
fn an_urgent_request_overtakes_the_requests_of_many_connections() {
    let ahead = steps_ahead(STEPS, &framed(b"step"));
    assert!(ahead <= STEPS_AHEAD_MAX, "{ahead} steps");
}

#[test]
fn an_urgent_request_overtakes_pipelined_requests() {
    let ahead = steps_ahead(1, &framed(b"step").repeat(STEPS.into()));
    assert!(ahead <= STEPS_AHEAD_MAX, "{ahead} steps");
}

#[test]
fn an_urgent_request_overtakes_a_background_job() {
    let ahead = steps_ahead(1, &framed(b"job"));
    assert!(ahead <= STEPS_AHEAD_MAX, "{ahead} steps");
}
