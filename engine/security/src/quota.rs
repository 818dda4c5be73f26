//! Which quota applies to a connection, by Kafka's order of precedence.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;

/// The entity types.
pub const USER: &str = "user";
/// See [`USER`].
pub const CLIENT_ID: &str = "client-id";
/// See [`USER`].
pub const IP: &str = "ip";

/// What a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    Produce,
    Fetch,
    RequestTime,
    Connections,
}

impl Kind {
    /// In the order of the variants.
    pub const ALL: [Kind; 4] = [
        Kind::Produce,
        Kind::Fetch,
        Kind::RequestTime,
        Kind::Connections,
    ];
    /// Their names in Kafka.
    pub const KEYS: [&str; 4] = [
        "producer_byte_rate",
        "consumer_byte_rate",
        "request_percentage",
        "connection_creation_rate",
    ];
}

/// Names by entity type. `None` is the default for all names of the type.
pub type Entity = BTreeMap<String, Option<String>>;
/// Values by [`Kind::KEYS`].
pub type Values = BTreeMap<String, f64>;

/// Validates the components of an entity.
///
/// # Errors
/// They are not a user, a client id, both, or an IP address.
pub fn entity_of(components: &[(String, Option<String>)]) -> Result<Entity, String> {
    let mut types = Vec::from_iter(components.iter().map(|it| &it.0[..]));
    types.sort_unstable();
    if !matches!(types[..], [USER | CLIENT_ID | IP] | [CLIENT_ID, USER]) {
        return Err(format!(
            "the entity types are {types:?}; allowed is user, client-id, both, or ip"
        ));
    }
    let mut entity = Entity::from_iter(components.iter().cloned());
    entity
        .values()
        .flatten()
        .try_for_each(|name| crate::check_name("the entity's name", name))?;
    if let Some(Some(name)) = entity.get_mut(IP) {
        let address: IpAddr = name
            .parse()
            .map_err(|_| format!("ip is {name:?}; allowed is an IP address"))?;
        *name = address.to_canonical().to_string();
    }
    Ok(entity)
}

/// # Errors
/// The entity cannot have this key, or the key cannot have this value.
pub fn check_value(entity: &Entity, key: &str, value: Option<f64>) -> Result<(), String> {
    let allowed = &Kind::KEYS[if entity.contains_key(IP) {
        Kind::Connections as usize
    } else {
        0
    }..];
    let is_whole = key != Kind::KEYS[Kind::RequestTime as usize];
    match value {
        _ if !allowed.contains(&key) => Err(format!(
            "the quota is {key:?}; allowed is {}",
            allowed.join(", ")
        )),
        Some(value) if !value.is_finite() || value <= 0.0 || is_whole && value.fract() != 0.0 => {
            Err(format!(
                "{key} is {value}; allowed is a {}number above 0",
                if is_whole { "whole " } else { "" }
            ))
        }
        Some(_) | None => Ok(()),
    }
}

/// A quota as it applies to one connection.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Limit {
    /// The same for all connections that share the quota, on every core.
    pub bucket: u64,
    /// Bytes, nanoseconds or connections.
    pub per_second: f64,
}

/// All quotas.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Quotas(pub BTreeMap<Entity, Values>);

impl Quotas {
    /// The limit of a user with a client id.
    #[must_use]
    pub fn of_client(&self, kind: Kind, user: &str, client_id: &str) -> Option<Limit> {
        let choices = |entity_type, name| {
            [
                Some((entity_type, name, true)),
                Some((entity_type, name, false)),
                None,
            ]
        };
        choices(USER, user).into_iter().find_map(|user| {
            choices(CLIENT_ID, client_id)
                .into_iter()
                .find_map(|id| self.find(kind, &[user, id]))
        })
    }

    /// The limit on new connections from an address.
    #[must_use]
    pub fn of_address(&self, address: IpAddr) -> Option<Limit> {
        let name = address.to_canonical().to_string();
        [true, false]
            .into_iter()
            .find_map(|is_named| self.find(Kind::Connections, &[Some((IP, &name, is_named))]))
    }

    /// A component is a type, a name, and whether the quota has that name or is the type's default.
    fn find(&self, kind: Kind, components: &[Option<(&str, &str, bool)>]) -> Option<Limit> {
        let entity = Entity::from_iter(
            components
                .iter()
                .flatten()
                .map(|it| (it.0.to_owned(), it.2.then(|| it.1.to_owned()))),
        );
        let value = *self.0.get(&entity)?.get(Kind::KEYS[kind as usize])?;
        // Each name has its own bucket under a default, and a new value starts without debt.
        let bucket = BuildHasherDefault::<DefaultHasher>::default().hash_one((
            kind,
            components,
            value.to_bits(),
        ));
        Some(Limit {
            bucket,
            per_second: if kind == Kind::RequestTime {
                value * 1e7
            } else {
                value
            },
        })
    }
}
