//! Properties of the readers of workload files that hold for any bytes.

use highwater_client::{Config, Role};

use super::omb::{self, Driver};
use super::{Workload, file};

/// A valid workload file, a workload of OMB, and a driver of OMB.
pub const SAMPLES: [&str; 3] = [
    include_str!("../../../workloads/trading-day.toml"),
    include_str!("../../../workloads/omb/workload.yaml"),
    include_str!("../../../workloads/omb/driver.yaml"),
];

/// Reads the bytes as each of the three kinds. Returns which readers accept them.
///
/// # Panics
/// If a reader accepts a workload that cannot run.
pub fn read_as_every_file(bytes: &[u8]) -> [bool; 3] {
    let text = highwater_client::file::decode(bytes).unwrap_or_default();
    let base = Config::new(Role::Admin);

    let own = file::parse(&text, None, &base);
    own.iter().for_each(require_consistency);
    let of_omb = omb::parse(&text, None, &Driver::default(), &base);
    of_omb
        .iter()
        .for_each(|it| require_consistency(&it.workload));
    [own.is_ok(), of_omb.is_ok(), Driver::parse(&text).is_ok()]
}

fn require_consistency(workload: &Workload) {
    assert!(workload.seconds() > 0.0 && workload.check_size().is_ok());
    assert!(!workload.rows_with_wanted_topics().settings.is_empty());
    assert!(workload.rate(workload.seconds()).is_none_or(f64::is_finite));

    let topics = workload.topic_names(1).len();
    assert!(workload.readings().iter().all(|it| it.topic < topics));
    for producers in &workload.producers {
        assert_eq!(producers.paces.len(), workload.phases.len());
        assert!(producers.payload.mean_bytes() >= 16.0);
    }
    for expectation in &workload.expectations {
        assert!(expectation.series < workload.series_names().len());
        assert!(expectation.phase < Some(workload.phases.len()));
    }
}
