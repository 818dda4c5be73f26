//! One round of the updater: it reads the objects, and takes the steps that are safe now.

use std::time::Duration;

use ureq::Agent;
use ureq::tls::TlsConfig;

use crate::api::{Api, ApiError};
use crate::objects::{Pod, StatefulSet};
use crate::restarts::{Step, next_step};
use crate::volumes::{Growth, growths};

/// That of the chart's readiness probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether a round changes objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Apply,
    Check,
}

/// The updater of one StatefulSet.
#[derive(Debug)]
pub struct Updater {
    api: Api,
    prober: Agent,
    stateful_set: String,
}

impl Updater {
    pub fn new(api: Api, stateful_set: &str) -> Updater {
        // Like the kubelet, it probes a pod's address, which no certificate names. It sends no secret.
        let tls = TlsConfig::builder()
            .unversioned_rustls_crypto_provider(highwater_tls::provider())
            .disable_verification(true);
        Updater {
            api,
            prober: highwater_http::agent_with(tls.build(), PROBE_TIMEOUT),
            stateful_set: stateful_set.to_owned(),
        }
    }

    /// Returns a line for each step, wait and error. There is none once the update is complete.
    pub fn round(&self, mode: Mode) -> Vec<String> {
        let set = match self.api.stateful_set(&self.stateful_set) {
            Ok(set) => set,
            Err(error) => return vec![error.to_string()],
        };

        // A volume that cannot grow does not hold up the restarts, nor the reverse.
        let mut work = match growths(&self.api, &set) {
            Ok(growths) => Vec::from_iter(growths.iter().map(|it| self.grow(it, mode))),
            Err(error) => vec![error.to_string()],
        };
        let restart = self.restart(&set, mode);
        work.extend(restart.unwrap_or_else(|error| Some(error.to_string())));
        work
    }

    fn grow(&self, growth: &Growth<'_>, mode: Mode) -> String {
        let Growth { claim, size } = growth;
        let name = &claim.metadata.name;
        if mode == Mode::Check {
            return format!("the volume claim {name} is smaller than {size}");
        }

        match self.api.resize(claim, size) {
            Ok(()) => format!(
                "growing the volume claim {name} from {} to {size}",
                claim.size()
            ),
            Err(error) => format!("the volume claim {name} cannot grow to {size}: {error}"),
        }
    }

    fn restart(&self, set: &StatefulSet, mode: Mode) -> Result<Option<String>, ApiError> {
        let pods = set.pod_names().map(|name| self.api.pod(&name));
        let pods = pods.collect::<Result<Vec<_>, _>>()?;

        let line = match next_step(set, &pods) {
            Step::Done => return Ok(None),
            Step::Wait(reason) => format!("waiting, {reason}"),
            Step::Replace(pod) | Step::Evict(pod) if mode == Mode::Check => {
                format!("{} is outdated", pod.metadata.name)
            }
            Step::Replace(pod) => {
                self.api.delete(pod)?;
                format!("replacing {}, which is down", pod.metadata.name)
            }
            Step::Evict(pod) => self.evict(pod, &pods)?,
        };
        Ok(Some(line))
    }

    fn evict(&self, pod: &Pod, pods: &[Option<Pod>]) -> Result<String, ApiError> {
        let name = &pod.metadata.name;

        // Kubernetes calls a pod ready for up to a minute after its machine has died.
        for other in pods.iter().flatten().filter(|it| it.metadata.name != *name) {
            if let Err(cause) = self.probe(other) {
                let other = &other.metadata.name;
                return Ok(format!(
                    "waiting, the readiness probe of {other} fails: {cause}"
                ));
            }
        }

        // The disruption budget also counts a pod that a machine's drain has just evicted.
        self.api.evict(pod)?;
        Ok(format!("restarting {name}"))
    }

    fn probe(&self, pod: &Pod) -> Result<(), String> {
        let url = pod.readiness_url().ok_or("it has no address or no probe")?;
        match self.prober.get(&url).call() {
            Ok(_) => Ok(()),
            Err(error) => Err(format!("{url}: {error}")),
        }
    }
}
