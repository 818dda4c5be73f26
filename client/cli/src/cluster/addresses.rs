//! Checks the addresses of the nodes and of the voters for `highwater cluster status`.

use std::time::Duration;

use highwater_client::calls::{ClusterDescription, DescribeVoters, DescribedBroker, Target};
use highwater_client::driver::on_tokio::Client;
use highwater_health::Severity::{Critical, Warning};
use highwater_health::{Condition, names};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// For connecting to a node, and for the list of voters.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Faults that no single node notices, each with its remedy.
pub(super) async fn findings(client: &Client, cluster: &ClusterDescription) -> Vec<Condition> {
    let up = Vec::from_iter(cluster.brokers.iter().filter(|it| !it.fenced).cloned());
    let mut findings = Vec::new();
    // Other brokers may not know the request.
    let voters = timeout(TIMEOUT, client.call(Target::Any, &DescribeVoters)).await;
    for (id, host, port) in voters.ok().and_then(Result::ok).unwrap_or_default() {
        if !cluster.brokers.iter().any(|it| it.id == id) && !cluster.unlisted.contains(&id) {
            let cause = format!(
                "Node {id} ({host}:{port}) is a metadata voter but has never joined, so the cluster \
                 survives one failure less."
            );
            let remedy = "Start it; if it runs, its log says why it cannot join.";
            findings.push(Condition::new(
                names::VOTER_NEVER_JOINED,
                Warning,
                cause,
                remedy,
            ));
        }
    }
    let mut unreachable = JoinSet::from_iter(up.into_iter().map(probe))
        .join_all()
        .await;
    unreachable.sort();
    findings.extend(unreachable.into_iter().flatten().map(|cause| {
        let remedy = "Check its `advertised` and the network in between.";
        Condition::new("address-unreachable", Critical, cause, remedy)
    }));
    findings
}

async fn probe(node: DescribedBroker) -> Option<String> {
    let port = u16::try_from(node.port).unwrap_or(0);
    let why = match timeout(TIMEOUT, TcpStream::connect((node.host.as_str(), port))).await {
        Ok(Ok(_)) => return None,
        Ok(Err(error)) => error.to_string(),
        Err(_) => "no response".to_owned(),
    };
    Some(format!(
        "Node {} advertises {}:{port}, which this host cannot reach ({why}).",
        node.id, node.host
    ))
}
