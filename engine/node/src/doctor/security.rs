//! Checks the security settings, and a client's certificate against them.

use std::path::Path;

use highwater_meta::config::NodeConfig;
use highwater_tls::pem::Pem;

use super::{Check, DoctorArgs, advice, ok, problem};
use crate::security::{Material, cleartext_listeners, open_ports, shared_prefixes};

const SECURITY: &str = "security";
const CLIENT: &str = "client certificate";

pub(super) fn checks(args: &DoctorArgs) -> Vec<Check> {
    let config =
        crate::configuration::load(args.config.as_deref(), &[]).map_err(|it| it.to_string());
    let (material, config) = match config.and_then(|it| Ok((Material::load(&it)?, it))) {
        Ok(loaded) => loaded,
        Err(why) => {
            return vec![problem(
                SECURITY,
                why,
                "correct the settings; a node would not start",
            )];
        }
    };
    let mut checks = check_settings(&config, &material);
    if let Some(file) = &args.client_cert {
        checks.extend(check_client(&config, &material, file));
    }
    checks
}

fn check_settings(config: &NodeConfig, material: &Material) -> Vec<Check> {
    let mut checks = Vec::new();
    if let Some(days @ ..30) = material.days_left() {
        checks.push(advice(
            SECURITY,
            format!("a certificate expires in {days} days"),
            "renew it",
        ));
    }
    let open = open_ports(config).join(", ");
    if !open.is_empty() {
        let found = format!("no credentials are needed for {open}");
        checks.push(advice(
            SECURITY,
            found,
            "follow docs/security.md, or restrict the network",
        ));
    }
    for (listener, mechanism) in cleartext_listeners(config) {
        let found = format!("{listener} offers {mechanism} without TLS");
        checks.push(advice(
            SECURITY,
            found,
            "let only a proxy that ends TLS reach its port",
        ));
    }
    for key in shared_prefixes(config) {
        checks.push(advice(
            SECURITY,
            format!("{key} is empty or shared, so tokens can name other users"),
            "give the issuer a prefix of its own, unless equal names are the same users",
        ));
    }
    if checks.is_empty() {
        checks.push(ok(
            SECURITY,
            "the settings open no port beyond loopback to strangers",
        ));
    }
    checks
}

fn check_client(config: &NodeConfig, material: &Material, file: &Path) -> Vec<Check> {
    let chain = match Pem::read(file).and_then(|it| it.certificates().map(|_| it)) {
        Ok(chain) => chain,
        Err(why) => return vec![problem(CLIENT, why, "pass a PEM file to --client-cert")],
    };
    let rules = config
        .certificate_rules()
        .expect("the configuration was checked");
    let mut checks = Vec::new();
    for (name, listener) in config.listeners() {
        if !matches!(&listener.client_auth[..], "requested" | "required") {
            continue;
        }
        let outcome = material.verify_client(name, &chain).and_then(|it| {
            let subject = &it.subject;
            if listener.protocol().has_sasl {
                return Ok(format!("{subject:?}; the principal comes from SASL"));
            }
            let (user, groups) = rules
                .apply(subject, &it.names)
                .map_err(|why| format!("{why}: {subject:?}, {:?}", it.names))?;
            material
                .check_user(&user)
                .map_err(|why| format!("{why}: {user:?}"))?;
            Ok(groups
                .principals()
                .fold(format!("it as User:{user}"), |text, group| {
                    text + ", " + group
                }))
        });
        checks.push(match outcome {
            Ok(how) => ok(
                CLIENT,
                format!("{name} accepts {}", highwater_cli::printable::line(&how)),
            ),
            Err(why) => problem(CLIENT, format!("{name}: {why}"), "see docs/pki.md"),
        });
    }
    if checks.is_empty() {
        let remedy = "pass the node's file to --config, and set client_auth on a listener";
        checks.push(problem(
            CLIENT,
            "no listener asks for a certificate",
            remedy,
        ));
    }
    checks
}
