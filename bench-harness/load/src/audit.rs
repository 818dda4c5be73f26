//! Counts the offsets that a run has added to each partition.
//!
//! A log with fewer than were acknowledged has lost records, even if consumers had read them before.

use std::time::Duration;

use highwater_client::calls::OffsetSpec;

use crate::topic;
use crate::worker::with_client;
use crate::workload::Workload;

/// The least and the most time that a broker gets for one topic. Between them it has the run's `drain`.
const WAIT_S: (f64, f64) = (5.0, 60.0);

/// By topic and partition: where the logs end now.
pub fn ends(workload: &Workload, id: u64) -> Result<Vec<Vec<i64>>, String> {
    let wait = Duration::from_secs_f64(workload.drain_s.clamp(WAIT_S.0, WAIT_S.1));
    with_client(&workload.admin, async |client| {
        let mut ends = Vec::new();
        for (name, _) in workload.topic_names(id) {
            let asked = topic::offsets(client, &name, OffsetSpec::End);
            let response = monoio::time::timeout(wait, asked).await;
            ends.push(response.map_err(|_| format!("no broker names the end of {name}"))??);
        }
        Ok(ends)
    })
}

/// By topic and partition: how many offsets lie between two results of [`ends`].
pub fn added(before: &[Vec<i64>], after: &[Vec<i64>]) -> Vec<Vec<u64>> {
    let of_topic = |(before, after): (&Vec<i64>, &Vec<i64>)| {
        let pairs = before.iter().zip(after);
        pairs
            .map(|(start, end)| (end - start).max(0) as u64)
            .collect()
    };
    before.iter().zip(after).map(of_topic).collect()
}
