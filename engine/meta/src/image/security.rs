//! ACLs, users and quotas in the image, and their records.

use std::sync::Arc;

use highwater_base::NodeId;
use highwater_base::mutants::mutant;
use highwater_security::Secret;
use highwater_security::acl::Acl;
use highwater_security::authorizer::{Acls, Mode};
use highwater_security::groups::Membership;
use highwater_security::quota::{Entity, Quotas, Values};
use highwater_security::scram::{Credential, Hash};
use highwater_security::users::Users;

use crate::config::shared::{LISTENERS, PEER_TLS, SUPER_USERS, fingerprint, published};
use crate::image::paging::{PART_ENTRIES, take_part};
use crate::image::{Effect, Image};
use crate::record::{Hidden, MetadataRecord};

/// See the module. The operations thread borrows the ACLs for the time of a request.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Security {
    pub mode: Mode,
    /// From this node's configuration, which an offline tool may not have.
    pub(crate) file_mode: Option<Mode>,
    /// A snapshot lists a user's newest credential first, and the rest of the log lists it last.
    pub(super) is_in_snapshot: bool,
    pub acls: Arc<Acls>,
    pub users: Users,
    pub quotas: Quotas,
    /// Each grows with every change, so that what was derived earlier is dropped. The first covers the
    /// mode and the roles.
    pub acl_generation: u64,
    pub user_generation: u64,
    pub quota_generation: u64,
}

/// A position in [`Security::records`]: a table, and its first entry that is left.
#[derive(Clone, Debug)]
pub enum SecurityPart {
    Head,
    Users(String),
    Memberships(usize),
    Acls(Option<Acl>),
    Quotas(Entity),
}

impl MetadataRecord {
    /// Whether it is about ACLs, roles, users or quotas.
    #[must_use]
    pub fn is_of_security(&self) -> bool {
        self.has_secret()
            || matches!(
                self,
                MetadataRecord::Acl { .. }
                    | MetadataRecord::Quota { .. }
                    | MetadataRecord::Membership { .. }
            )
    }

    /// Whether its bytes must not be shown.
    #[must_use]
    pub fn has_secret(&self) -> bool {
        matches!(
            self,
            MetadataRecord::Credential { .. } | MetadataRecord::UsersNoted { .. }
        )
    }

    /// Adds or removes an entry.
    #[must_use]
    pub fn of_acl(acl: &Acl, is_present: bool) -> MetadataRecord {
        let Acl {
            name,
            principal,
            host,
            ..
        } = acl.clone();
        MetadataRecord::Acl {
            codes: acl.codes(),
            is_present,
            name,
            principal,
            host,
        }
    }

    pub(crate) fn of_credential(user: &str, it: &Credential) -> MetadataRecord {
        let keys = Hidden([it.stored_key.expose(), it.server_key.expose()].concat());
        MetadataRecord::Credential {
            mechanism: it.hash as i8,
            iterations: it.iterations,
            user: user.to_owned(),
            salt: it.salt.clone(),
            keys,
        }
    }

    pub(crate) fn of_quota(entity: &Entity, values: &Values) -> MetadataRecord {
        MetadataRecord::Quota {
            entity: entity
                .iter()
                .map(|it| (it.0.clone(), it.1.clone().unwrap_or_default()))
                .collect(),
            values: values
                .iter()
                .map(|it| (it.0.clone(), it.1.to_string()))
                .collect(),
        }
    }
}

impl Security {
    pub(super) fn apply(&mut self, record: &MetadataRecord) -> Effect {
        match record {
            MetadataRecord::Acl {
                codes,
                is_present,
                name,
                principal,
                host,
            } => {
                self.acl_generation += 1;
                match Acl::from_parts(*codes, [name, principal, host]) {
                    Ok(acl) => Arc::make_mut(&mut self.acls).set(&acl, *is_present),
                    Err(why) => tracing::error!(why, "a stored ACL is ignored"),
                }
            }
            MetadataRecord::Credential {
                mechanism,
                iterations,
                user,
                salt,
                keys,
            } => {
                self.user_generation += 1;
                let mut all = self.users.by_name.remove(user).unwrap_or_default();
                all.retain(|it| it.hash as i8 != *mechanism);
                if let Some(hash) = Hash::from_code(*mechanism)
                    && let Some((stored, server)) = keys.0.split_at_checked(hash.bytes())
                {
                    all.insert(
                        if self.is_in_snapshot { all.len() } else { 0 },
                        Credential {
                            hash,
                            iterations: *iterations,
                            salt: salt.clone(),
                            stored_key: Secret::new(stored),
                            server_key: Secret::new(server),
                        },
                    );
                }
                self.users
                    .by_name
                    .extend((!all.is_empty()).then(|| (user.clone(), all)));
            }
            MetadataRecord::UsersNoted {
                had_first,
                salt_secret,
            } => {
                self.user_generation += 1;
                self.users.had_first |= had_first;
                self.users
                    .salt_secret
                    .get_or_insert_with(|| Secret::new(&salt_secret.0[..]));
            }
            MetadataRecord::Membership {
                is_present,
                role,
                member,
            } => self.put_membership(role, member, *is_present),
            MetadataRecord::Quota { entity, values } => self.put_quota(entity, values),
            _ => {}
        }
        Effect::None
    }

    fn put_membership(&mut self, role: &str, member: &str, is_present: bool) {
        self.acl_generation += u64::from(!mutant("I01"));
        let membership = Membership {
            role: role.into(),
            member: member.into(),
        };
        Arc::make_mut(&mut self.acls)
            .roles
            .set(&membership, is_present);
    }

    fn put_quota(&mut self, entity: &[(String, String)], values: &[(String, String)]) {
        self.quota_generation += 1;
        let entity = entity
            .iter()
            .cloned()
            .map(|(kind, name)| (kind, Some(name).filter(|it| !it.is_empty())))
            .collect();
        let values: Values = values
            .iter()
            .filter_map(|it| Some((it.0.clone(), it.1.parse().ok()?)))
            .collect();
        match values.is_empty() {
            true => self.quotas.0.remove(&entity),
            false => self.quotas.0.insert(entity, values),
        };
    }

    /// The records that rebuild the users, roles, ACLs and quotas.
    pub fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        let mut next = Some(SecurityPart::Head);
        let parts = std::iter::from_fn(move || {
            let mut records = Vec::new();
            next = self.snapshot_part(next.take()?, &mut records);
            Some(records)
        });
        parts.flatten()
    }

    /// Adds one part of [`Security::records`], and returns the next.
    pub(super) fn snapshot_part(
        &self,
        part: SecurityPart,
        records: &mut Vec<MetadataRecord>,
    ) -> Option<SecurityPart> {
        match part {
            SecurityPart::Head => {
                records.extend(self.users.salt_secret.iter().map(|it| {
                    MetadataRecord::UsersNoted {
                        had_first: self.users.had_first,
                        salt_secret: Hidden(it.expose().to_vec()),
                    }
                }));
                Some(SecurityPart::Users(String::new()))
            }
            SecurityPart::Users(first) => {
                let next = take_part(self.users.by_name.range(first..), |(user, credentials)| {
                    records.extend(
                        credentials
                            .iter()
                            .map(|it| MetadataRecord::of_credential(user, it)),
                    );
                });
                Some(match next {
                    Some((user, _)) => SecurityPart::Users(user.clone()),
                    None => SecurityPart::Memberships(0),
                })
            }
            SecurityPart::Memberships(first) => {
                let next = take_part(self.acls.roles.pairs().skip(first), |(role, member)| {
                    records.push(MetadataRecord::Membership {
                        is_present: true,
                        role: role.into(),
                        member: member.into(),
                    });
                });
                Some(match next {
                    Some(_) => SecurityPart::Memberships(first + PART_ENTRIES),
                    None => SecurityPart::Acls(None),
                })
            }
            SecurityPart::Acls(first) => {
                let next = take_part(self.acls.lists_from(first.as_ref()), |list| {
                    records.extend(list.iter().map(|it| MetadataRecord::of_acl(it, true)));
                });
                Some(match next {
                    Some(list) => SecurityPart::Acls(Some(list[0].clone())),
                    None => SecurityPart::Quotas(Entity::default()),
                })
            }
            SecurityPart::Quotas(first) => {
                let next = take_part(self.quotas.0.range(first..), |(entity, values)| {
                    records.push(MetadataRecord::of_quota(entity, values));
                });
                next.map(|(entity, _)| SecurityPart::Quotas(entity.clone()))
            }
        }
    }
}

impl Image {
    /// Whether any node has published this principal as one of its super users.
    #[must_use]
    pub fn is_super_anywhere(&self, principal: &str) -> bool {
        let (wanted, nodes) = (fingerprint(principal), self.cluster.nodes());
        let mut lists =
            nodes.filter_map(|it| published(&self.dynamic, it.incarnation.node, SUPER_USERS));
        lists.any(|it| it.contains(&wanted))
    }

    /// Whether a node has published that it accepts only peers with certificates.
    #[must_use]
    pub fn requires_peer_tls(&self, node: NodeId) -> bool {
        published(&self.dynamic, node, PEER_TLS) == Some("require")
    }

    /// The advertised address of a listener of a registered node.
    #[must_use]
    pub fn listener_address(&self, node: NodeId, name: &str) -> Option<(&str, u16)> {
        let Some(listeners) = published(&self.dynamic, node, LISTENERS) else {
            let (host, port) = &self.cluster.node(node)?.registration.client_address;
            return (name == crate::config::listeners::PLAINTEXT).then_some((host, *port));
        };
        let (host, port) = listeners
            .split(',')
            .find_map(|it| it.strip_prefix(name)?.strip_prefix("://"))?
            .rsplit_once(':')?;
        Some((host.trim_matches(['[', ']']), port.parse().ok()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::TopicConfig;

    #[test]
    fn the_newest_credential_stays_the_newest_through_snapshots() {
        let newest = |it: &Image| it.security.users.find("app", None, None).map(|it| it.hash);
        let mut image = Image::new(1, TopicConfig::default());
        for hash in [
            Hash::Sha256,
            Hash::Sha512,
            Hash::Sha256,
            Hash::Sha256,
            Hash::Sha512,
        ] {
            let credential = Credential::new(hash, &Secret::new("salted"), b"salt", 4096);
            image.apply(&MetadataRecord::of_credential("app", &credential));
            assert_eq!(newest(&image), Some(hash));
            let before = std::mem::replace(&mut image, Image::new(1, TopicConfig::default()));
            for record in before.snapshot() {
                image.apply(&record);
            }
            assert_eq!(newest(&image), Some(hash));
        }
    }
}
