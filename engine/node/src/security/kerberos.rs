//! Loads the GSSAPI library and checks the keytab and the replay cache, if the node uses Kerberos.

use std::sync::Arc;

use highwater_broker::identity::KerberosService;
use highwater_meta::config::NodeConfig;
use highwater_security::kerberos_rules::KerberosRules;
use rustix::fs::{Mode, OFlags};

pub(super) fn load(config: &NodeConfig) -> Result<Option<Arc<KerberosService>>, String> {
    if config.kerberos_keytab.is_empty() {
        return Ok(None);
    }
    let text = &config.kerberos_principal_rules;
    let mut rules = KerberosRules::parse(text).ok_or_else(|| {
        config
            .refusal("kerberos_principal_rules", text, KerberosRules::ALLOWED)
            .to_string()
    })?;
    let service = config.kerberos_service_name.clone();
    if service.is_empty() || service.contains(['/', '@']) {
        return Err(config
            .refusal(
                "kerberos_service_name",
                &service,
                "a name without host and realm, such as kafka",
            )
            .to_string());
    }
    let keytab = super::path_of(config, "kerberos_keytab", &config.kerberos_keytab);
    let acceptor = Box::new(highwater_gssapi::Acceptor { service, keytab });
    rules.default_realm = highwater_gssapi::default_realm();
    let service = KerberosService {
        acceptor,
        rules,
        shares_names: config.origins.contains_key("kerberos_principal_rules"),
    };

    probe(&service)?;
    if service.rules.default_realm.is_none() && text.trim() == "DEFAULT" {
        return Err(
            "kerberos_principal_rules is DEFAULT, which names no user because krb5.conf has no \
                    default_realm; set that, or write a rule for your realm"
                .into(),
        );
    }
    Ok(Some(Arc::new(service)))
}

/// Checks the files that every login needs.
pub(super) fn probe(service: &KerberosService) -> Result<(), String> {
    service
        .acceptor
        .accept()
        .map_err(|why| format!("kerberos_keytab gives no key for kerberos_service_name: {why}"))?;

    // The library opens its replay cache in this way, but only when it has a valid ticket.
    let Some(file) = highwater_gssapi::replay_cache(rustix::process::geteuid().as_raw()) else {
        return Ok(());
    };
    let flags = OFlags::CREATE | OFlags::RDWR | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    rustix::fs::open(&file, flags, Mode::RUSR | Mode::WUSR).map(drop).map_err(|error| {
        format!(
            "Kerberos cannot write its replay cache {}: {error}; set KRB5RCACHEDIR to a writable directory",
            file.display()
        )
    })
}
