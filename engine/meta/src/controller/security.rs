//! Decides changes of ACLs, users and quotas.

use std::collections::BTreeSet;

use highwater_base::{ErrorCode, NodeId};
use highwater_security::acl::{Acl, AclFilter};
use highwater_security::authorizer::MODE_KEY;
use highwater_security::groups::Membership;
use highwater_security::quota::{Entity, check_value, entity_of};
use highwater_security::sasl::Mechanism;
use highwater_security::scram::{Credential, Hash, ITERATIONS};
use highwater_security::users::User;
use highwater_security::{Secret, check_name};

use super::refuse;
use crate::change::{ChangeError, ChangeOutcome, Changed, SecurityChange};
use crate::image::Image;
use crate::image::security::Security;
use crate::record::{Hidden, MetadataRecord};

const ACLS_MAX: usize = 50_000;
/// Of users, of memberships in roles, and of entities with quotas.
const ENTITIES_MAX: usize = 10_000;
/// ACLs that one request deletes, as in Kafka.
const DELETIONS_MAX: usize = 10_000;
const SALT_BYTES_MAX: usize = 256;

type Decision = Result<Changed, ChangeError>;

fn invalid(message: String) -> ChangeError {
    ChangeError::new(ErrorCode::InvalidRequest, message)
}

/// The entries of one request, which are of one kind.
struct Batch<'a> {
    known: &'a Security,
    records: &'a mut Vec<MetadataRecord>,
    added: usize,
    entities: BTreeSet<Entity>,
}

pub(super) fn decide(
    entries: &[SecurityChange],
    image: &Image,
    records: &mut Vec<MetadataRecord>,
) -> ChangeOutcome {
    let mut batch = Batch {
        known: &image.security,
        records,
        added: 0,
        entities: BTreeSet::new(),
    };
    entries
        .iter()
        .map(|entry| match entry {
            SecurityChange::Invalid(error) => Err(error.clone()),
            SecurityChange::Membership {
                membership,
                is_present,
            } => batch.set_membership(membership, *is_present),
            SecurityChange::CreateAcl(acl) => batch.create_acl(acl),
            SecurityChange::DeleteAcls(filter) => batch.delete_acls(filter),
            SecurityChange::SetUser {
                user,
                is_first,
                random,
            } => batch.set_user(user, *is_first, random),
            SecurityChange::DeleteCredentials { user, hashes } => {
                batch.delete_credentials(user, hashes)
            }
            SecurityChange::Quota { entity, values } => {
                batch.set_quota(entity_of(entity).map_err(invalid)?, values)
            }
        })
        .collect()
}

/// ACLs protect nothing while a stranger can act as a node.
pub(super) fn check_enforceable(image: &Image) -> Result<(), ChangeError> {
    match image
        .cluster
        .nodes()
        .map(|it| it.incarnation.node)
        .find(|it| !image.requires_peer_tls(*it))
    {
        None => Ok(()),
        Some(NodeId(node)) => refuse(
            ErrorCode::InvalidConfig,
            format!(
                "{MODE_KEY} cannot be enforce, because node {node} accepts peers without certificates; \
            run all nodes with peer_tls = \"require\" first (docs/security.md)"
            ),
        ),
    }
}

impl Batch<'_> {
    fn add(&mut self, what: &str, count: usize, limit: usize) -> Result<(), ChangeError> {
        if count + self.added >= limit {
            return refuse(
                ErrorCode::PolicyViolation,
                format!("there are {limit} {what}, which is the limit; delete some first"),
            );
        }
        self.added += 1;
        Ok(())
    }

    fn create_acl(&mut self, acl: &Acl) -> Decision {
        acl.check().map_err(invalid)?;
        if !self.known.acls.contains(acl) {
            self.add("ACLs", self.known.acls.count(), ACLS_MAX)?;
            self.records.push(MetadataRecord::of_acl(acl, true));
        }
        Ok(Changed::Done)
    }

    fn set_membership(&mut self, it: &Membership, is_present: bool) -> Decision {
        it.check().map_err(invalid)?;
        let roles = &self.known.acls.roles;
        if is_present && !roles.contains(it) {
            self.add("members of roles", roles.count(), ENTITIES_MAX)?;
        }
        let Membership { role, member } = it.clone();
        self.records.push(MetadataRecord::Membership {
            is_present,
            role,
            member,
        });
        Ok(Changed::Done)
    }

    fn delete_acls(&mut self, filter: &AclFilter) -> Decision {
        filter.check().map_err(invalid)?;
        let found = Vec::from_iter(self.known.acls.matching(filter));
        if self.records.len() + found.len() > DELETIONS_MAX {
            return Err(invalid(format!(
                "one request deletes at most {DELETIONS_MAX} ACLs; narrow its filters"
            )));
        }
        self.records
            .extend(found.iter().map(|it| MetadataRecord::of_acl(it, false)));
        Ok(Changed::AclsDeleted(found.into_iter().cloned().collect()))
    }

    fn set_user(&mut self, user: &User, is_first: bool, random: &Secret) -> Decision {
        let (users, code) = (&self.known.users, ErrorCode::UnacceptableCredential);
        check_name("the user name", &user.name).or_else(|why| refuse(code, why))?;
        for Credential {
            iterations, salt, ..
        } in &user.credentials
        {
            if !ITERATIONS.contains(iterations) {
                return refuse(
                    code,
                    format!("iterations is {iterations}; allowed is 4096 to 16384"),
                );
            }
            if !(1..=SALT_BYTES_MAX).contains(&salt.len()) {
                return refuse(
                    code,
                    format!(
                        "the salt has {} bytes; allowed is 1 to {SALT_BYTES_MAX}",
                        salt.len()
                    ),
                );
            }
        }
        let exists = users.by_name.contains_key(&user.name);
        if !exists {
            self.add("users", users.by_name.len(), ENTITIES_MAX)?;
        }
        if users.salt_secret.is_none() && self.records.is_empty() || is_first && !users.had_first {
            self.records.push(MetadataRecord::UsersNoted {
                had_first: is_first,
                salt_secret: Hidden(random.expose().to_vec()),
            });
        }
        if !is_first || !users.had_first && !exists {
            self.records.extend(
                user.credentials
                    .iter()
                    .map(|it| MetadataRecord::of_credential(&user.name, it)),
            );
        }
        Ok(Changed::Done)
    }

    fn delete_credentials(&mut self, user: &str, hashes: &[Hash]) -> Decision {
        if let Some(hash) = hashes
            .iter()
            .find(|it| self.known.users.find(user, Some(**it), None).is_none())
        {
            return refuse(
                ErrorCode::ResourceNotFound,
                format!(
                    "user {user:?} has no credential for {}",
                    Mechanism::Scram(*hash).name()
                ),
            );
        }
        self.records
            .extend(hashes.iter().map(|hash| MetadataRecord::Credential {
                mechanism: *hash as i8,
                iterations: 0,
                user: user.to_owned(),
                salt: Vec::new(),
                keys: Hidden(Vec::new()),
            }));
        Ok(Changed::Done)
    }

    fn set_quota(&mut self, entity: Entity, changes: &[(String, Option<u64>)]) -> Decision {
        let (known, mut keys) = (self.known.quotas.0.get(&entity), BTreeSet::new());
        if !self.entities.insert(entity.clone()) || !changes.iter().all(|it| keys.insert(&it.0)) {
            return Err(invalid(
                "the request names an entity, or one of its quotas, twice".into(),
            ));
        }
        let mut values = known.cloned().unwrap_or_default();
        for (key, bits) in changes {
            let value = bits.map(f64::from_bits);
            check_value(&entity, key, value).map_err(invalid)?;
            values.remove(key);
            values.extend(value.map(|it| (key.clone(), it)));
        }
        if known.is_none() && !values.is_empty() {
            self.add(
                "entities with quotas",
                self.known.quotas.0.len(),
                ENTITIES_MAX,
            )?;
        }
        self.records
            .push(MetadataRecord::of_quota(&entity, &values));
        Ok(Changed::Done)
    }
}
