//! Verdicts with the semantics of Kafka's `StandardAuthorizer`: a denial wins, and no match denies.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound;

use highwater_base::mutants::mutant;

use crate::acl::{
    ALL_USERS, Acl, AclFilter, Operation, PatternType, Permission, ResourceType, WILDCARD,
};
use crate::groups::{GROUP, Groups, Roles, set_in_index};

/// The broker key of [`Mode`].
pub const MODE_KEY: &str = "authorization.mode";
/// A read-only broker key that exists while the nodes' files contradict the mode, and explains how.
pub const MODE_CONFLICT_KEY: &str = "authorization.mode.conflict";

/// What verdicts are used for. A greater mode is stricter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mode {
    #[default]
    Off,
    /// Everything is allowed, and denials are logged.
    Audit,
    Enforce,
}

impl Mode {
    /// In the order of the variants.
    pub const NAMES: [&str; 3] = ["off", "audit", "enforce"];

    /// Its value in settings.
    #[must_use]
    pub fn name(self) -> &'static str {
        Mode::NAMES[self as usize]
    }

    /// An unknown name enforces.
    #[must_use]
    pub fn named(name: &str) -> Mode {
        match name {
            "off" => Mode::Off,
            "audit" => Mode::Audit,
            _ => Mode::Enforce,
        }
    }
}

/// Who sends a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    pub principal: String,
    pub host: IpAddr,
    pub groups: Groups,
    /// By its principal or the groups of its login. [`Acls::super_verdict`] also counts roles.
    pub is_super: bool,
    /// The groups among the node's super users.
    super_groups: Vec<String>,
}

/// The node as its own client. No login yields it, because a login gives `User:NAME`.
pub const NODE_PRINCIPAL: &str = "Node:self";

impl Subject {
    /// `principal` is `User:NAME`.
    #[must_use]
    pub fn new(principal: String, groups: Groups, host: IpAddr, super_users: &[String]) -> Subject {
        let is_named =
            |name: &String| *name == principal || groups.principals().any(|it| it == name);
        Subject {
            is_super: super_users.iter().any(is_named) || principal == NODE_PRINCIPAL,
            super_groups: super_users
                .iter()
                .filter(|it| it.starts_with(GROUP))
                .cloned()
                .collect(),
            principal,
            groups,
            host,
        }
    }

    /// The principal without its type.
    #[must_use]
    pub fn user(&self) -> &str {
        self.principal
            .strip_prefix("User:")
            .unwrap_or(&self.principal)
    }
}

/// A decision with its reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict<'a> {
    SuperUser,
    /// The subject is in this group of the super users.
    SuperGroup(&'a str),
    Allowed(&'a Acl),
    Denied(&'a Acl),
    NoMatch,
}

impl<'a> Verdict<'a> {
    /// The group that has decided, if one has.
    #[must_use]
    pub fn group(self) -> Option<&'a str> {
        match self {
            Verdict::SuperGroup(group) => Some(group),
            Verdict::Allowed(acl) | Verdict::Denied(acl) => {
                acl.principal.starts_with(GROUP).then_some(&acl.principal)
            }
            Verdict::SuperUser | Verdict::NoMatch => None,
        }
    }

    /// Whether the operation may proceed.
    #[must_use]
    pub fn allows(self) -> bool {
        matches!(
            self,
            Verdict::SuperUser | Verdict::SuperGroup(_) | Verdict::Allowed(_)
        )
    }
}

type ByName = BTreeMap<String, Vec<Acl>>;

/// All entries. A verdict looks only at those of its principal and groups whose names apply.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Acls {
    by_principal: BTreeMap<(ResourceType, PatternType), BTreeMap<String, ByName>>,
    /// The denials of groups again, by the name of their resource, for logins whose groups are unknown.
    group_denials: BTreeMap<(ResourceType, PatternType), BTreeMap<String, BTreeSet<Acl>>>,
    count: usize,
    pub roles: Roles,
}

/// The entries whose names are prefixes of `name`.
fn prefixes<'a, Entries>(
    names: &'a BTreeMap<String, Entries>,
    name: &str,
) -> impl Iterator<Item = &'a Entries> {
    let mut bound = Bound::Included(name);
    std::iter::from_fn(move || {
        loop {
            let (found, entries) = names
                .range::<str, _>((Bound::Unbounded, bound))
                .next_back()?;
            let common = found
                .bytes()
                .zip(name.bytes())
                .take_while(|it| it.0 == it.1)
                .count();
            let shared = &name[..name.floor_char_boundary(common)];
            if common == found.len() {
                bound = Bound::Excluded(shared);
                return Some(entries);
            }
            bound = Bound::Included(shared);
        }
    })
}

impl Acls {
    /// The number of entries.
    #[must_use]
    pub fn count(&self) -> usize {
        self.count
    }

    /// Whether the entry exists.
    #[must_use]
    pub fn contains(&self, acl: &Acl) -> bool {
        let names = self.names(&acl.principal, acl.resource_type, acl.pattern_type);
        names
            .and_then(|it| it.get(&acl.name))
            .is_some_and(|it| it.contains(acl))
    }

    /// Adds or removes an entry.
    pub fn set(&mut self, acl: &Acl, is_present: bool) {
        let principals = self
            .by_principal
            .entry((acl.resource_type, acl.pattern_type))
            .or_default();
        let names = principals.entry(acl.principal.clone()).or_default();
        let entries = names
            .entry(acl.name.clone())
            .or_insert_with(|| Vec::with_capacity(1));
        self.count -= entries.len();
        entries.retain(|it| it != acl);
        entries.extend(is_present.then(|| acl.clone()));
        self.count += entries.len();
        if entries.is_empty() {
            names.remove(&acl.name);
        }
        if names.is_empty() {
            principals.remove(&acl.principal);
        }

        let denials = self
            .group_denials
            .entry((acl.resource_type, acl.pattern_type))
            .or_default();
        if acl.permission == Permission::Deny && acl.principal.starts_with(GROUP) {
            set_in_index(denials, &acl.name, acl, is_present);
        }
    }

    /// The entries that a filter selects.
    pub fn matching(&self, filter: &AclFilter) -> impl Iterator<Item = &Acl> {
        fn only(key: Option<&str>) -> (Bound<&str>, Bound<&str>) {
            let bound = key.map_or(Bound::Unbounded, Bound::Included);
            (bound, bound)
        }
        let name = filter.texts[0]
            .as_deref()
            .filter(|_| filter.codes[1] != AclFilter::MATCH);
        self.by_principal
            .values()
            .flat_map(|it| it.range::<str, _>(only(filter.texts[1].as_deref())))
            .flat_map(move |it| it.1.range::<str, _>(only(name)))
            .flat_map(|it| it.1)
            .filter(|it| filter.matches(it))
    }

    /// The entries of each principal for each resource, in the order of [`Acls::matching`]. No list is
    /// empty. With `first` they begin at the list that has this entry.
    pub fn lists_from<'a>(&'a self, first: Option<&'a Acl>) -> impl Iterator<Item = &'a [Acl]> {
        fn from<T>(key: Option<T>) -> (Bound<T>, Bound<T>) {
            (
                key.map_or(Bound::Unbounded, Bound::Included),
                Bound::Unbounded,
            )
        }
        let kind_of = |acl: &Acl| (acl.resource_type, acl.pattern_type);

        let kinds = self.by_principal.range(from(first.map(kind_of)));
        kinds.flat_map(move |(kind, principals)| {
            let first = first.filter(|it| kind_of(it) == *kind);
            let principals = principals.range::<str, _>(from(first.map(|it| &it.principal[..])));
            principals.flat_map(move |(principal, names)| {
                let first = first.filter(|it| it.principal == *principal);
                let names = names.range::<str, _>(from(first.map(|it| &it.name[..])));
                names.map(|it| &it.1[..])
            })
        })
    }

    fn names(&self, principal: &str, kind: ResourceType, pattern: PatternType) -> Option<&ByName> {
        self.by_principal.get(&(kind, pattern))?.get(principal)
    }

    /// The groups of the subject's login, and its roles.
    fn groups_of<'a>(&'a self, subject: &'a Subject) -> impl Iterator<Item = &'a str> {
        let own = subject.groups.principals();
        let members = own.clone().chain([&subject.principal[..]]);
        own.chain(members.flat_map(|it| self.roles.of(it)))
    }

    /// The subject without the groups that nothing names, which gets the same verdicts until the next
    /// change. A login can bring hundreds of groups, and a listing needs a verdict for each name.
    #[must_use]
    pub fn narrowed(&self, subject: &Subject) -> Subject {
        let is_named = |group: &str| {
            self.by_principal.values().any(|it| it.contains_key(group))
                || self.roles.of(group).next().is_some()
                || subject.super_groups.iter().any(|it| it == group)
        };
        Subject {
            groups: subject.groups.filtered(is_named),
            ..subject.clone()
        }
    }

    /// `None` unless the subject is a super user.
    #[must_use]
    pub fn super_verdict<'a>(&'a self, subject: &'a Subject) -> Option<Verdict<'a>> {
        let group = subject
            .super_groups
            .iter()
            .find(|name| self.groups_of(subject).any(|it| it == *name));
        group
            .map(|it| Verdict::SuperGroup(it))
            .or(subject.is_super.then_some(Verdict::SuperUser))
    }

    fn names_for<'a>(
        &'a self,
        subject: &'a Subject,
        kind: ResourceType,
        pattern: PatternType,
    ) -> impl Iterator<Item = &'a ByName> {
        self.groups_of(subject)
            .chain([&subject.principal[..], ALL_USERS])
            .filter_map(move |it| self.names(it, kind, pattern))
    }

    /// Decides about one operation on one resource.
    #[must_use]
    pub fn decide<'a>(
        &'a self,
        subject: &'a Subject,
        operation: Operation,
        (kind, name): (ResourceType, &str),
    ) -> Verdict<'a> {
        if let Some(verdict) = self.super_verdict(subject) {
            return verdict;
        }
        // As in Kafka, the wildcard does not cover other names that begin with it.
        let wildcard = if name.starts_with(WILDCARD) {
            name
        } else {
            WILDCARD
        };
        let literal = self
            .names_for(subject, kind, PatternType::Literal)
            .flat_map(|it| [it.get(name), it.get(wildcard)])
            .flatten()
            .flatten();
        let prefixed = self
            .names_for(subject, kind, PatternType::Prefixed)
            .flat_map(|it| prefixes(it, name).flatten());
        let mut verdict = Verdict::NoMatch;
        for acl in literal
            .chain(prefixed)
            .filter(|it| it.applies(subject.host, operation))
        {
            match acl.permission {
                Permission::Deny if mutant("A01") => {}
                Permission::Deny => return Verdict::Denied(acl),
                Permission::Allow => verdict = Verdict::Allowed(acl),
            }
        }

        if verdict.allows()
            && let Some(denial) = self.possible_denial(subject, operation, (kind, name), wildcard)
            && !mutant("I40")
        {
            return Verdict::Denied(denial);
        }
        verdict
    }

    /// A denial of a group that may be among the subject's unknown groups, or of such a group's role.
    fn possible_denial(
        &self,
        subject: &Subject,
        operation: Operation,
        (kind, name): (ResourceType, &str),
        wildcard: &str,
    ) -> Option<&Acl> {
        let prefix = subject.groups.unknown_prefix()?;
        let may_be_in =
            |group: &str| group.starts_with(prefix) || self.roles.has_group(group, prefix);

        let names_of = |pattern| self.group_denials.get(&(kind, pattern)).into_iter();
        let literal = names_of(PatternType::Literal)
            .flat_map(|names| [names.get(name), names.get(wildcard)])
            .flatten();
        let prefixed = names_of(PatternType::Prefixed).flat_map(|names| prefixes(names, name));
        literal
            .chain(prefixed)
            .flatten()
            .find(|acl| acl.applies(subject.host, operation) && may_be_in(&acl.principal))
    }

    /// Whether the subject may write to some topic, which need not exist.
    #[must_use]
    pub fn may_write_any_topic(&self, subject: &Subject) -> bool {
        let mut entries = PatternType::ALL
            .iter()
            .flat_map(|it| self.names_for(subject, ResourceType::Topic, *it))
            .flat_map(BTreeMap::values)
            .flatten();
        let of_wildcard = self.decide(subject, Operation::Write, (ResourceType::Topic, "\0"));
        self.super_verdict(subject).is_some()
            || !matches!(of_wildcard, Verdict::Denied(_))
                && entries.any(|acl| {
                    // No entry names a NUL, so this stands for any other name that the pattern covers.
                    let example = match acl.pattern_type {
                        PatternType::Prefixed => format!("{}\0", acl.name),
                        PatternType::Literal if acl.name == WILDCARD => "\0".to_owned(),
                        PatternType::Literal => acl.name.clone(),
                    };
                    self.decide(subject, Operation::Write, (ResourceType::Topic, &example))
                        .allows()
                })
    }
}
