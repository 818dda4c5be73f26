//! Reports and records that arrive in another order than they were made.

use super::*;

/// Another node may apply a committed record before the controller does.
#[test]
fn a_resignation_that_overtakes_its_election_causes_another() {
    let mut nodes = Nodes::new();
    nodes.unwritten = Some(Vec::new());
    nodes.controller.lost(NodeId(0));
    nodes.pass_seconds(1, &[1, 2]);

    let epoch = Epoch(2);
    nodes.report(Report::Abandoned {
        partition: partition(0),
        epoch,
        promised: epoch,
    });
    let records = nodes.unwritten.take().expect("they were kept");
    records.iter().for_each(|record| nodes.apply(record));
    nodes.pass_seconds(1, &[1, 2]);

    let epoch_of = |index| nodes.cluster.partition(partition(index)).map(|it| it.epoch);
    assert_eq!(epoch_of(3), Some(epoch), "its leader has not resigned");
    assert!(epoch_of(0) > Some(epoch));
}

/// Two controllers may each write a proposal of the same version.
#[test]
fn only_the_first_change_of_voters_on_a_version_applies() {
    let mut nodes = Nodes::new();
    for wanted in [vec![NodeId(0)], vec![NodeId(0), NodeId(1)]] {
        nodes.apply(&Record::ChangeVoters {
            partition: partition(0),
            epoch: Epoch(1),
            version: 0,
            quorum: Quorum::new(wanted, 1),
        });
    }
    assert_eq!(voters(&nodes), (1, vec![0]));
}
