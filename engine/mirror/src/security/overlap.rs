//! Compares what ACLs apply to. No answer depends on the mirror's scope, which changes, and which a source
//! may list only in part.

use std::collections::{BTreeMap, BTreeSet};

use highwater_security::acl::{ALL_USERS, Acl, Operation, PatternType, Permission, WILDCARD};
use highwater_security::groups::Membership;

use super::scope::{prefix_of, single_user};

/// The ACLs and the members of roles of one cluster.
#[derive(Debug, Default)]
pub(super) struct Rules {
    pub acls: BTreeSet<Acl>,
    pub members: BTreeSet<Membership>,
}

/// Finds the rules of the source from which an ACL in this cluster follows.
pub(super) struct Grounds<'a> {
    acls: &'a BTreeSet<Acl>,
    roles_of: BTreeMap<&'a str, Vec<&'a str>>,
}

impl<'a> Grounds<'a> {
    pub fn of(source: &'a Rules) -> Grounds<'a> {
        let mut roles_of = BTreeMap::<_, Vec<_>>::new();
        for Membership { role, member } in &source.members {
            roles_of.entry(&member[..]).or_default().push(&role[..]);
        }
        Grounds {
            acls: &source.acls,
            roles_of,
        }
    }

    /// Whether the source has this ACL, or one that differs only by covering more names.
    fn has_wider(&self, mut acl: Acl) -> bool {
        if self.acls.contains(&acl) {
            return true;
        }
        if prefix_of(&acl) == Some("") {
            return false;
        }

        acl.pattern_type = PatternType::Prefixed;
        while !acl.name.is_empty() {
            if self.acls.contains(&acl) {
                return true;
            }
            acl.name.pop();
        }
        (acl.pattern_type, acl.name) = (PatternType::Literal, WILDCARD.into());
        self.acls.contains(&acl)
    }

    /// Whether a mirror could have made this ACL from the source's present rules. It narrows ACLs, and it
    /// gives the denials of a role to the members that it leaves out.
    pub fn support(&self, acl: &Acl) -> bool {
        let of_role = |role: &&str| {
            self.has_wider(Acl {
                principal: (*role).into(),
                ..acl.clone()
            })
        };
        let mut roles = self.roles_of.get(&acl.principal[..]).into_iter().flatten();
        self.has_wider(acl.clone()) || acl.permission == Permission::Deny && roles.any(of_role)
    }

    /// Whether the source has a permission for all that a denial forbids.
    pub fn permit(&self, denial: &Acl) -> bool {
        [&denial.principal[..], ALL_USERS]
            .into_iter()
            .any(|principal| {
                [denial.operation, Operation::All]
                    .into_iter()
                    .any(|operation| {
                        self.has_wider(Acl {
                            principal: principal.into(),
                            operation,
                            permission: Permission::Allow,
                            ..denial.clone()
                        })
                    })
            })
    }
}

/// Whether a denial may forbid something that a permission allows. Any user may have any role, because a
/// token or a certificate can bring it.
pub(super) fn limits(denial: &Acl, permission: &Acl) -> bool {
    let shares_names = match (prefix_of(denial), prefix_of(permission)) {
        (Some(one), Some(other)) => one.starts_with(other) || other.starts_with(one),
        (Some(_), None) => denial.covers(&permission.name),
        (None, _) => permission.covers(&denial.name),
    };
    let shares_users = single_user(denial)
        .zip(single_user(permission))
        .is_none_or(|(one, other)| one == other);
    let shares_hosts =
        denial.host == permission.host || denial.host == WILDCARD || permission.host == WILDCARD;
    let shares_operations = matches!(
        (denial.operation, permission.operation),
        (Operation::All, _)
            | (_, Operation::All)
            | (
                Operation::Describe,
                Operation::Read | Operation::Write | Operation::Delete | Operation::Alter
            )
            | (Operation::DescribeConfigs, Operation::AlterConfigs)
    ) || denial.operation == permission.operation;

    denial.resource_type == permission.resource_type
        && shares_names
        && shares_users
        && shares_hosts
        && shares_operations
}

#[cfg(test)]
mod tests {
    use highwater_security::acl::ResourceType;

    use super::*;

    /// A name that ends with `+` is a prefix.
    fn acl(permission: Permission, principal: &str, name: &str) -> Acl {
        let prefix = name.strip_suffix('+');
        Acl {
            resource_type: ResourceType::Topic,
            name: prefix.unwrap_or(name).into(),
            pattern_type: prefix.map_or(PatternType::Literal, |_| PatternType::Prefixed),
            principal: principal.into(),
            host: WILDCARD.into(),
            operation: Operation::Read,
            permission,
        }
    }

    #[test]
    fn a_wider_acl_supports_its_parts_and_no_wider_one() {
        for (theirs, ours, expected) in [
            ("*", "shop.+", true),
            ("shop.+", "shop.örders", true),
            ("shop.+", "shop.eu.+", true),
            ("shop.+", "shop+", false),
            ("shop", "shop+", false),
            ("*+", "*", false),
        ] {
            let source = Rules {
                acls: [acl(Permission::Allow, "User:app", theirs)].into(),
                ..Rules::default()
            };
            let found = Grounds::of(&source).support(&acl(Permission::Allow, "User:app", ours));
            assert_eq!(found, expected, "{ours} by {theirs}");
        }
    }

    #[test]
    fn a_role_supports_only_the_denials_of_its_members() {
        let both = [Permission::Deny, Permission::Allow];
        let source = Rules {
            acls: both.map(|it| acl(it, "Group:interns", "*")).into(),
            members: [Membership {
                role: "Group:interns".into(),
                member: "User:ann".into(),
            }]
            .into(),
        };
        let supported =
            |user| both.map(|it| Grounds::of(&source).support(&acl(it, user, "payroll")));
        assert_eq!(supported("User:ann"), [true, false]);
        assert_eq!(supported("User:bob"), [false, false]);
    }

    #[test]
    fn a_denial_limits_each_permission_that_it_may_meet() {
        let denial = acl(Permission::Deny, "User:ann", "shop.+");
        for (principal, name, expected) in [
            ("User:ann", "shop.orders", true),
            ("User:*", "sh+", true),
            ("Group:ops", "*", true),
            ("User:bob", "*", false),
            ("User:ann", "shop", false),
        ] {
            let found = limits(&denial, &acl(Permission::Allow, principal, name));
            assert_eq!(found, expected, "{principal} on {name}");
        }
    }
}
