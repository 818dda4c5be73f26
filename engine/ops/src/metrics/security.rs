//! The metrics of logins, ACLs, quotas and certificates.

use std::sync::atomic::Ordering;

use highwater_security::authorizer::Mode;

use super::{Snapshot, per_core};
use crate::catalog as metric;
use crate::text::Exposition;

pub(super) fn expose(snapshot: &Snapshot<'_>, text: &mut Exposition) {
    let (cores, security) = (snapshot.cores, &snapshot.node.security);
    per_core(cores, text, metric::LOGINS, |it| it.security.logins);
    per_core(cores, text, metric::LOGINS_FAILED, |it| {
        it.security.failed_logins
    });
    let of_http = security.denials.load(Ordering::Relaxed);
    text.family(metric::DENIALS);
    for it in cores {
        let denials = it.security.denials + if it.core == 0 { of_http } else { 0 };
        text.sample(&[("core", &it.core.to_string())], denials as f64);
    }
    let known = cores
        .first()
        .map(|it| it.authorization.clone())
        .unwrap_or_default();
    let mode = Mode::NAMES.iter().position(|it| *it == known.mode);
    for (family, value) in [
        (metric::MODE, mode.unwrap_or(0) as f64),
        (metric::MODE_CONFLICT, known.conflict.is_some().into()),
        (
            metric::THROTTLED,
            cores
                .iter()
                .map(|it| it.security.throttled_ns as f64 / 1e9)
                .sum(),
        ),
        (
            metric::RELOADS_FAILING,
            security.failing_reloads.load(Ordering::Relaxed) as f64,
        ),
        (metric::OPEN_LISTENERS, security.open_listeners as f64),
        (
            metric::AUDIT_LOST,
            security.audit.as_ref().map_or(0, |it| it.lost()) as f64,
        ),
    ] {
        text.family(family);
        text.sample(&[], value);
    }
    text.family(metric::CERTIFICATE_EXPIRY);
    for (name, seconds) in snapshot.certificates {
        text.sample(&[("listener", name)], *seconds as f64);
    }
}
