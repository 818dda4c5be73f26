//! Restricts the source's ACLs to what a mirror copies.
//!
//! Permissions and denials are cut to the same set of names. So a name in the set gets the source's verdict
//! from the copied ACLs, and no other name is affected.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use highwater_base::mutants::mutant;
use highwater_security::acl::{Acl, PatternType, Permission, ResourceType, WILDCARD};

/// A set of resource names.
#[derive(Debug, Default)]
pub(crate) struct Names {
    pub literals: BTreeSet<String>,
    /// Each stands for all names that begin with it, so the empty one stands for all.
    pub prefixes: BTreeSet<String>,
}

/// `None` for an ACL of a single name.
pub(super) fn prefix_of(acl: &Acl) -> Option<&str> {
    match acl.pattern_type {
        PatternType::Prefixed => Some(&acl.name),
        PatternType::Literal => (acl.name == WILDCARD).then_some(""),
    }
}

fn beginning_with<'a>(
    names: &'a BTreeSet<String>,
    prefix: &str,
) -> impl Iterator<Item = &'a String> {
    let from = names.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
    from.take_while(move |name| name.starts_with(prefix))
}

impl Names {
    pub fn all() -> Names {
        Names {
            prefixes: [String::new()].into(),
            ..Names::default()
        }
    }

    /// What a regular expression matches, if it has only alternatives such as `orders` and `shop\..*`.
    pub fn of_pattern(pattern: &str) -> Option<Names> {
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "_-".contains(letter);
        let mut names = Names::default();
        for alternative in pattern.split('|').filter(|it| !it.is_empty()) {
            let (text, set) = match alternative.strip_suffix(".*") {
                Some(prefix) => (prefix, &mut names.prefixes),
                None => (alternative, &mut names.literals),
            };
            if !text.split("\\.").flat_map(str::chars).all(is_plain) {
                return None;
            }
            set.insert(text.replace("\\.", "."));
        }
        Some(names)
    }

    /// Whether the set has every name that begins with `text`.
    pub fn has_all(&self, text: &str) -> bool {
        let mut beginnings = (0..=text.len()).filter_map(|end| text.get(..end));
        beginnings.any(|it| self.prefixes.contains(it))
    }

    /// Whether the set has any name that begins with `text`.
    pub fn has_any(&self, text: &str) -> bool {
        let mut longer =
            beginning_with(&self.literals, text).chain(beginning_with(&self.prefixes, text));
        self.has_all(text) || longer.next().is_some()
    }

    pub fn has(&self, name: &str) -> bool {
        self.literals.contains(name) || self.has_all(name)
    }

    /// Adds the names to which an ACL applies.
    pub fn add(&mut self, acl: &Acl) {
        match prefix_of(acl) {
            Some(prefix) => self.prefixes.insert(prefix.to_owned()),
            None => self.literals.insert(acl.name.clone()),
        };
    }
}

/// The resources whose ACLs a mirror copies.
#[derive(Debug, Default)]
pub(super) struct Scope(pub BTreeMap<ResourceType, Names>);

impl Scope {
    /// Whether an ACL applies to nothing outside the scope.
    pub fn contains(&self, acl: &Acl) -> bool {
        self.0
            .get(&acl.resource_type)
            .is_some_and(|names| match prefix_of(acl) {
                Some(prefix) => names.has_all(prefix),
                None => names.has(&acl.name),
            })
    }

    /// The ACLs that have the effect of `acl` inside the scope, and none outside.
    pub fn restrict(&self, acl: &Acl) -> Vec<Acl> {
        if self.contains(acl) || mutant("D11") {
            return vec![acl.clone()];
        }
        let Some((names, prefix)) = self.0.get(&acl.resource_type).zip(prefix_of(acl)) else {
            return Vec::new();
        };

        let prefixes =
            beginning_with(&names.prefixes, prefix).map(|name| (PatternType::Prefixed, name));
        // An ACL for a group with the name `*` would apply to all groups.
        let literals = beginning_with(&names.literals, prefix)
            .filter(|name| !names.has_all(name) && !name.is_empty() && *name != WILDCARD)
            .map(|name| (PatternType::Literal, name));
        prefixes
            .chain(literals)
            .map(|(pattern_type, name)| Acl {
                pattern_type,
                name: name.clone(),
                ..acl.clone()
            })
            .collect()
    }
}

/// The names for which both clusters have the same permission. The mirror may have copied it while its
/// scope was wider, so the source's denials have to keep following it.
#[derive(Debug, Default)]
pub(super) struct SharedPermissions<'a> {
    /// `None` stands for roles, groups and the wildcard, which may include any user.
    by_user: BTreeMap<Option<&'a str>, Scope>,
    of_anybody: Scope,
}

/// `None` for roles, groups and the wildcard.
pub(super) fn single_user(acl: &Acl) -> Option<&str> {
    acl.principal
        .strip_prefix("User:")
        .filter(|name| *name != WILDCARD)
}

impl<'a> SharedPermissions<'a> {
    pub fn of(acls: impl Iterator<Item = &'a Acl>) -> SharedPermissions<'a> {
        let mut shared = SharedPermissions::default();
        for acl in acls.filter(|it| {
            it.permission == Permission::Allow && it.resource_type != ResourceType::Cluster
        }) {
            for scope in [
                shared.by_user.entry(single_user(acl)).or_default(),
                &mut shared.of_anybody,
            ] {
                scope.0.entry(acl.resource_type).or_default().add(acl);
            }
        }
        shared
    }

    /// The parts of a denial that limit these permissions.
    pub fn restrict(&self, denial: &'a Acl) -> Vec<Acl> {
        let Some(user) = single_user(denial) else {
            return self.of_anybody.restrict(denial);
        };
        let scopes = [Some(user), None]
            .into_iter()
            .filter_map(|key| self.by_user.get(&key));
        scopes.flat_map(|scope| scope.restrict(denial)).collect()
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::prng::Prng;
    use highwater_security::acl::Operation;
    use highwater_wire::pattern::Pattern;

    use super::*;

    fn text(prng: &mut Prng, parts: &[&str]) -> String {
        (0..=prng.below(4))
            .map(|_| parts[prng.below(parts.len() as u64) as usize])
            .collect()
    }

    fn acl(pattern_type: PatternType, name: String) -> Acl {
        Acl {
            resource_type: ResourceType::Group,
            name,
            pattern_type,
            principal: "User:app".into(),
            host: WILDCARD.into(),
            operation: Operation::Read,
            permission: Permission::Allow,
        }
    }

    #[test]
    fn a_simple_pattern_has_the_names_that_it_matches() {
        let mut prng = Prng::new(1);
        let mut simple = 0;
        for _ in 0..1000 {
            let pattern = text(
                &mut prng,
                &["a", "b", "|", ".*", "\\.", ".", "\\", "(", "*"],
            );
            let Some(names) = Names::of_pattern(&pattern) else {
                continue;
            };
            let compiled = Pattern::new(&pattern).unwrap();
            simple += 1;
            for _ in 0..30 {
                let name = text(&mut prng, &["a", "b", "."]);
                assert_eq!(
                    names.has(&name),
                    compiled.matches(&name),
                    "{pattern} {name}"
                );
            }
        }
        assert!(simple > 100, "only {simple} patterns were simple");
    }

    #[test]
    fn a_restricted_acl_covers_exactly_its_names_in_the_scope() {
        let mut prng = Prng::new(2);
        let mut name = || text(&mut prng, &["a", "ä"]);
        for _ in 0..500 {
            let names = Names {
                literals: [name(), name(), WILDCARD.into()].into(),
                prefixes: [name()].into(),
            };
            let scope = Scope([(ResourceType::Group, names)].into());
            for original in [
                acl(PatternType::Literal, name()),
                acl(PatternType::Prefixed, name()),
                acl(PatternType::Literal, WILDCARD.into()),
            ] {
                let copies = scope.restrict(&original);
                for group in (0..20).map(|_| name()) {
                    let expected =
                        original.covers(&group) && scope.0[&ResourceType::Group].has(&group);
                    let found = copies.iter().any(|copy| copy.covers(&group));
                    assert_eq!(found, expected, "{group} by {original:?} in {scope:?}");
                }
            }
        }
    }
}
