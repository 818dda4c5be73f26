//! The rules about certificates, logins and authorization.

use std::sync::atomic::Ordering;

use highwater_health::Severity::{Critical, Notice, Warning};
use highwater_health::names;

use super::{Evidence, Rule, counted, listed, rule, when};
use crate::access::Expiry;

const RENEWAL_SECONDS: i64 = 14 * 86_400;

/// Where a member is less protected than its cluster. Only core 0 reports it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Exposure {
    /// Clients of the cluster need credentials, and peers of this node do not.
    pub peer_port: bool,
    /// All clients of another node need credentials, and none of this node does.
    pub listeners: bool,
    /// The nodes that need credentials from no client, while this node needs them from all.
    pub open_members: Vec<i32>,
    /// The security settings that all other nodes have, and that this node omits.
    pub omitted_keys: Vec<String>,
}

fn listeners<'a>(it: &Evidence<'a>, is_affected: fn(&Expiry<'_>) -> bool) -> Vec<&'a str> {
    let affected = it.now.certificates.iter().filter(|it| is_affected(it));
    affected.map(|expiry| expiry.listener).collect()
}

fn has_expired(expiry: &Expiry<'_>) -> bool {
    expiry.chain_s < 0 || expiry.authorities_s.is_some_and(|it| it < 0)
}

/// A short-lived certificate is not due before the last third of its life.
fn is_due(expiry: &Expiry<'_>) -> bool {
    let is_chain_due = expiry.chain_s < RENEWAL_SECONDS.min(expiry.lifetime_s / 3);
    let is_authority_due = expiry.authorities_s.is_some_and(|it| it < RENEWAL_SECONDS);
    (is_chain_due || is_authority_due) && !has_expired(expiry)
}

pub(super) const RULES: &[Rule] = &[
    rule(
        "peer-port-open",
        Critical,
        "Keep strangers from that port, and bring peer_tls to \"require\" (docs/security.md).",
        |it| {
            when(
                it.now.cores.first()?.exposure.peer_port,
                "Clients need credentials, but its peer port does not. It admits no new node, but a \
                 program that poses as a member can still read and change all records, users and ACLs.",
            )
        },
    ),
    rule(
        "listeners-open",
        Critical,
        "Give all nodes the same listeners (docs/security.md).",
        |it| {
            let exposure = &it.now.cores.first()?.exposure;
            let own =
                "Other nodes need credentials from all clients, but this one needs them from none.";
            let others = "All its clients need credentials, but these nodes serve anyone";
            when(exposure.listeners, own).or_else(|| listed(others, &exposure.open_members))
        },
    ),
    // The rolling restart that adds a setting passes through this state.
    rule(
        "protections-omitted",
        Warning,
        "Copy them from the other nodes, or set their defaults explicitly.",
        |it| {
            let what = "Security settings that all other nodes have, and that it omits";
            listed(what, &it.now.cores.first()?.exposure.omitted_keys)
        },
    )
    .after_minutes(15),
    rule(
        "certificate-expired",
        Critical,
        "New connections fail. Renew it with `highwater security node`.",
        |it| {
            listed(
                "Listeners with an expired certificate",
                listeners(it, has_expired),
            )
        },
    ),
    rule(
        "certificate-expiring",
        Warning,
        "Renew it with `highwater security node`.",
        |it| {
            let what = "Listeners with a certificate that expires soon";
            listed(what, listeners(it, is_due))
        },
    ),
    rule(
        "revocation-list-overdue",
        Warning,
        "It stays in force, but lacks later revocations. Fetch the current one.",
        |it| {
            let all = it.now.certificates.iter();
            let overdue = all.filter(|expiry| expiry.revocations_s.is_some_and(|it| it < 0));
            listed(
                "Listeners with an overdue revocation list",
                overdue.map(|it| it.listener),
            )
        },
    ),
    rule(
        "key-reload-failing",
        Warning,
        "It uses the previous ones. Its log has the reason.",
        |it| {
            let failing = it.now.node.security.failing_reloads.load(Ordering::Relaxed);
            when(failing > 0, "It cannot reload its keys.")
        },
    ),
    rule(
        "logins-failing",
        Critical,
        "Clients retry until it can. Its log has the reason.",
        |it| {
            let security = &it.now.node.security;
            let failing = security.login_health.failing_methods(&security.tokens);
            when(failing > 0, "It cannot check some logins.")
        },
    ),
    rule(
        "logins-unchecked",
        Notice,
        "Those clients had to retry. Its log has the reason.",
        |it| {
            counted(
                "Recent logins that it could not check",
                it.recent.logins_unchecked,
            )
        },
    ),
    // A notice, because the rolling restart that resolves it waits for a healthy cluster.
    rule(names::MODE_CONFLICT, Notice, "", |it| {
        when(true, it.now.cores.first()?.authorization.conflict.clone()?)
    }),
];
