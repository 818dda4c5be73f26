//! Discovery datagrams, as an empty node receives them.

#![no_main]

use highwater_base::crc::crc32c;
use highwater_gossip::discovery::{Applicant, Message};
use highwater_gossip::seeker::{Seeker, Start};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|body: &[u8]| {
    let datagram = [&[2][..], &crc32c(body).to_le_bytes(), body].concat();
    let Some(message) = Message::decode(&datagram) else {
        return;
    };
    assert_eq!(Message::decode(&message.encode()).as_ref(), Some(&message));
    let mut seeker = Seeker::new(Start {
        cluster_name: message.cluster_name,
        cluster: None,
        seeds: vec!["a:1".into(), "b:1".into()],
        me: Applicant {
            disk: [1; 16],
            address: "a:1".into(),
            node: None,
        },
        new_cluster: [2; 16],
    });
    seeker.receive(([127, 0, 0, 1], 1).into(), &datagram);
    seeker.next_round();
    assert!(!seeker.status().contains(char::is_control));
});
