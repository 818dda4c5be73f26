//! A login brings [`Groups`] from its token or certificate, and the cluster keeps [`Roles`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use serde::{Deserialize, Serialize};

use crate::check_name;
use crate::sasl::Failure;

/// Begins the principal of a group.
pub const GROUP: &str = "Group:";
const GROUPS_MAX: usize = 1024;
/// Enough for 300 distinguished names of 99 bytes. It fits a string in the record of a group's member.
pub const GROUPS_BYTES_MAX: usize = 32_000;
/// Begins the line of [`Groups`] that stands for unknown groups.
const UNKNOWN: char = '?';

/// The groups of one login: `Group:NAME` on sorted lines, in one allocation.
///
/// A first line `?Group:PREFIX` says that the login may also be in any group that begins so. It is part of
/// the text, so that it survives wherever the groups are stored or relayed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Groups(pub String);

impl Groups {
    /// # Errors
    /// A name is invalid, or there are too many. Leaving one out could evade a denial.
    pub fn named(names: impl IntoIterator<Item = String>) -> Result<Groups, Failure> {
        Groups::new(names, None)
    }

    /// With `unknown_prefix`, the login may be in further groups whose names begin with it.
    ///
    /// # Errors
    /// As [`Groups::named`].
    pub fn new(
        names: impl IntoIterator<Item = String>,
        unknown_prefix: Option<&str>,
    ) -> Result<Groups, Failure> {
        let mut all = BTreeSet::from_iter(names.into_iter().map(|name| format!("{GROUP}{name}\n")));
        all.extend(unknown_prefix.map(|prefix| format!("{UNKNOWN}{GROUP}{prefix}\n")));

        if all.iter().any(|line| line.matches('\n').count() > 1) {
            return Err("the name of a group has a line break");
        }
        if all.len() > GROUPS_MAX || all.iter().map(String::len).sum::<usize>() > GROUPS_BYTES_MAX {
            return Err(
                "the login has more than 1,024 groups, or 32,000 bytes of them; filter them at the issuer",
            );
        }
        Ok(Groups(Vec::from_iter(all).concat()))
    }

    /// Each known group as `Group:NAME`.
    pub fn principals(&self) -> impl Iterator<Item = &str> + Clone {
        self.0
            .split_terminator('\n')
            .filter(|line| !line.starts_with(UNKNOWN))
    }

    /// `Group:PREFIX`, if the login may be in unknown groups that begin so.
    #[must_use]
    pub fn unknown_prefix(&self) -> Option<&str> {
        self.0.strip_prefix(UNKNOWN)?.split('\n').next()
    }

    /// The known groups that `keeps` selects. Unknown groups stay unknown.
    pub(crate) fn filtered(&self, keeps: impl Fn(&str) -> bool) -> Groups {
        let lines = self
            .0
            .split_terminator('\n')
            .filter(|line| line.starts_with(UNKNOWN) || keeps(line))
            .flat_map(|line| [line, "\n"]);
        // Without spare capacity, which the memory budget does not count.
        Groups(Vec::from_iter(lines).concat())
    }
}

/// A user, or everyone whose login brings a group, has a role. Both fields are principals.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Membership {
    pub role: String,
    pub member: String,
}

impl Membership {
    /// # Errors
    /// A principal is invalid.
    pub fn check(&self) -> Result<(), String> {
        let Membership { role, member } = self;
        check_name("the role", role)?;
        check_name("the member", member)?;
        let is_one = |text: &str, kind| {
            text.strip_prefix(kind)
                .is_some_and(|it| !matches!(it, "" | "*"))
        };
        if !is_one(role, GROUP) {
            return Err(format!(
                "the role is {role:?}; write it as Group:NAME, without a wildcard"
            ));
        }
        if !is_one(member, GROUP) && !is_one(member, "User:") {
            return Err(format!(
                "the member is {member:?}; write User:NAME or Group:NAME, without a wildcard"
            ));
        }
        Ok(())
    }
}

/// All memberships. A role exists while it has a member. Roles do not nest.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Roles {
    by_member: BTreeMap<String, BTreeSet<String>>,
    /// Only the members that are groups.
    groups_by_role: BTreeMap<String, BTreeSet<String>>,
    count: usize,
}

impl Roles {
    /// The number of memberships.
    #[must_use]
    pub fn count(&self) -> usize {
        self.count
    }

    /// Whether the membership exists.
    #[must_use]
    pub fn contains(&self, it: &Membership) -> bool {
        self.by_member
            .get(&it.member)
            .is_some_and(|roles| roles.contains(&it.role))
    }

    /// Adds or removes a membership.
    pub fn set(&mut self, it: &Membership, is_present: bool) {
        let roles = self.by_member.entry(it.member.clone()).or_default();
        if is_present {
            self.count += usize::from(roles.insert(it.role.clone()));
        } else {
            self.count -= usize::from(roles.remove(&it.role));
        }
        if roles.is_empty() {
            self.by_member.remove(&it.member);
        }

        if it.member.starts_with(GROUP) {
            set_in_index(&mut self.groups_by_role, &it.role, &it.member, is_present);
        }
    }

    /// Whether a group whose principal begins with `prefix` is a member of the role.
    pub(crate) fn has_group(&self, role: &str, prefix: &str) -> bool {
        let from_prefix = (Bound::Included(prefix), Bound::Unbounded);
        self.groups_by_role
            .get(role)
            .and_then(|groups| groups.range::<str, _>(from_prefix).next())
            .is_some_and(|group| group.starts_with(prefix))
    }

    /// The roles of one principal.
    pub fn of(&self, member: &str) -> impl Iterator<Item = &str> {
        self.by_member
            .get(member)
            .into_iter()
            .flatten()
            .map(String::as_str)
    }

    /// Each role with each of its members.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.by_member
            .keys()
            .flat_map(|member| self.of(member).map(|role| (role, &member[..])))
    }
}

/// Adds or removes a value, and leaves no empty set behind.
pub(crate) fn set_in_index<T: Clone + Ord>(
    index: &mut BTreeMap<String, BTreeSet<T>>,
    key: &str,
    value: &T,
    is_present: bool,
) {
    let values = index.entry(key.to_owned()).or_default();
    if is_present {
        values.insert(value.clone());
    } else {
        values.remove(value);
    }
    if values.is_empty() {
        index.remove(key);
    }
}
