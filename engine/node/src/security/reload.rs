//! Threads that follow changes of certificates, secrets, the keytab and the issuers' keys. What fails to
//! load is reported, and its previous version stays in use.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Wake;
use std::thread::Thread;
use std::time::Duration;

use highwater_base::Now;
use highwater_meta::config::NodeConfig;
use highwater_meta::config::issuers::Issuer;
use highwater_reactor::now;

use super::groups_claim::GroupsClaimWatch;
use super::{Material, kerberos, now_s, read_secrets, token_keys};

const INTERVAL: Duration = Duration::from_secs(2);
/// The least time between two fetches from an issuer. Anyone can ask for one, with a made-up token.
const FETCH_GAP_MS: u64 = 2000;
/// The same for a file of keys.
const READ_GAP_MS: u64 = 100;
/// The time until the next fetch that no login asks for: after a failure, and after a success.
const RETRY_MS: u64 = 10_000;
const REFRESH_MS: u64 = 300_000;

/// Logs each failure once, and counts those that last.
struct Failures(BTreeMap<String, String>, Arc<AtomicU64>);

impl Failures {
    fn note(&mut self, of: &str, has_changed: Result<bool, String>) {
        let before = self.0.remove(of);
        match has_changed {
            Ok(false) if before.is_none() => {}
            Ok(_) => tracing::info!(of, "reloaded keys"),
            Err(why) => {
                if before.as_ref() != Some(&why) {
                    tracing::error!(of, why, "cannot load keys; the previous ones stay in use");
                }
                self.0.insert(of.into(), why);
                self.1.fetch_add(1, Ordering::Relaxed);
            }
        }
        self.1.fetch_sub(before.is_some().into(), Ordering::Relaxed);
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// `step` returns the pause until its next call. Unparking the thread ends a pause early.
fn repeat(
    name: &str,
    mut step: impl FnMut() -> Duration + Send + 'static,
) -> Result<Thread, String> {
    let thread = std::thread::Builder::new()
        .name(name.into())
        .spawn(move || {
            let mut pause = INTERVAL;
            loop {
                std::thread::park_timeout(pause);
                pause = step();
            }
        });
    thread
        .map(|handle| handle.thread().clone())
        .map_err(|error| format!("cannot start the thread {name}: {error}"))
}

/// `at` is the issuer's index among the verifiers.
fn follow_issuer(
    config: NodeConfig,
    material: &Material,
    at: usize,
    issuer: Issuer,
    mut failures: Failures,
) -> Result<(), String> {
    let tokens = Arc::clone(&material.tokens);
    let mut watch = GroupsClaimWatch::default();
    let mut last_fetch = None::<Now>;
    let mut step = move || {
        let verifier = &tokens.0[at];
        watch.check(now(), &issuer, verifier);

        let gap_ms = if !token_keys::is_url(&issuer) {
            READ_GAP_MS
        } else if verifier.fetches.is_wanted() {
            FETCH_GAP_MS
        } else if failures.0.is_empty() {
            REFRESH_MS
        } else {
            RETRY_MS
        };
        let left_ns = last_fetch.map_or(0, |last| {
            last.plus_ms(gap_ms).saturating_sub(now().monotonic_ns)
        });
        if left_ns > 0 {
            return Duration::from_nanos(left_ns).min(INTERVAL);
        }

        let result = verifier
            .fetches
            .run(|| token_keys::load(&config, &issuer, verifier));
        failures.note(&issuer.key("oauth_keys"), result.map(|()| false));
        last_fetch = Some(now());
        INTERVAL
    };

    step();
    let thread = repeat("token-keys", step)?;
    material.tokens.0[at]
        .fetches
        .set_fetcher(Arc::new(Unpark(thread)).into());
    Ok(())
}

/// Every login reads the keytab, so no previous version can stay in use.
fn follow_kerberos(material: &Material) -> Result<(), String> {
    let Some(service) = material.kerberos.clone() else {
        return Ok(());
    };
    let health = Arc::clone(&material.login_health);
    repeat("keytab", move || {
        let result = kerberos::probe(&service);
        let was_failing = health
            .is_kerberos_failing
            .swap(result.is_err(), Ordering::Relaxed);
        match result {
            Err(why) if !was_failing => {
                tracing::error!(why, "cannot check Kerberos logins; clients retry")
            }
            Ok(()) if was_failing => tracing::info!("can check Kerberos logins again"),
            Ok(()) | Err(_) => {}
        }
        INTERVAL
    })?;
    Ok(())
}

/// Returns the number of sources whose last reload has failed.
pub(super) fn start(config: &NodeConfig, material: &Material) -> Result<Arc<AtomicU64>, String> {
    let count = Arc::<AtomicU64>::default();
    let copies = || {
        (
            config.clone(),
            material.clone(),
            Failures(BTreeMap::new(), Arc::clone(&count)),
        )
    };
    if !material.certificates.is_empty() {
        let (config, material, mut failures) = copies();
        repeat("certificates", move || {
            material
                .certificates
                .iter()
                .for_each(|(name, keys)| failures.note(name, keys.reload(now_s())));
            if let Some(peers) = &material.peers {
                failures.note(
                    "peer_secret_file",
                    read_secrets(&config).map(|it| peers.set_secrets(&it)),
                );
            }
            INTERVAL
        })?;
    }
    for (at, issuer) in config.issuers().into_iter().enumerate() {
        let (config, material, failures) = copies();
        follow_issuer(config, &material, at, issuer, failures)?;
    }
    follow_kerberos(material)?;
    Ok(count)
}
