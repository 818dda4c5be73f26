//! Kafka's `ssl.principal.mapping.rules`: from the subject of a certificate to a user name.

use crate::groups::Groups;
use crate::sasl::Failure;

use highwater_base::mutants::mutant;
use regex::Regex;

#[derive(Clone, Debug)]
enum Rule {
    Default,
    /// A pattern, its replacement, and `L` or `U` for a change of case.
    Replace(Regex, String, Option<char>),
}

impl Rule {
    /// `None` unless the rule matches.
    fn apply(&self, subject: &str) -> Option<Result<String, Failure>> {
        let Rule::Replace(pattern, replacement, case) = self else {
            return Some(Ok(subject.to_owned()));
        };
        let captures = pattern.captures(subject)?;

        // `CN=([^,]+)` takes `Smith\` from both `CN=Smith\, John` and `CN=Smith\, Jane`.
        let cuts_value = pattern.capture_names().enumerate().any(|(number, name)| {
            captures
                .get(number)
                .is_some_and(|group| ends_in_escape(&subject[..group.end()]))
                && (name.is_some() || replacement.contains(&format!("${{{number}}}")))
        });
        if cuts_value && !mutant("I67") {
            return Some(Err(
                "a rule of tls_principal_rules or tls_group_rules cuts a name at an escaped character, \
                 such as the comma in `Smith, John`; match whole values, as docs/pki.md shows",
            ));
        }

        let mut name = String::new();
        captures.expand(replacement, &mut name);
        Some(Ok(in_case(name, *case)))
    }
}

fn ends_in_escape(text: &str) -> bool {
    text.bytes().rev().take_while(|it| *it == b'\\').count() % 2 == 1
}

/// Whether the name begins like `spiffe://`.
fn is_uri(name: &str) -> bool {
    name.split_once("://")
        .is_some_and(|(scheme, _)| !scheme.contains('='))
}

/// The first rule that matches decides.
#[derive(Clone, Debug, Default)]
pub struct PrincipalRules(Vec<Rule>);

/// Splits at the first slash that is not escaped.
fn split(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|it| {
        let ends = it == '/' && !is_escaped;
        is_escaped = it == '\\' && !is_escaped;
        ends
    })
}

/// Java ends a group's number at the digit, and escapes with a backslash.
pub(crate) fn from_java(replacement: &str) -> String {
    let (mut characters, mut ours) = (replacement.chars().peekable(), String::new());
    while let Some(character) = characters.next() {
        match (
            character,
            characters
                .next_if(|next| character == '\\' || character == '$' && next.is_ascii_digit()),
        ) {
            ('\\', Some('$')) => ours.push_str("$$"),
            ('$', Some(digit)) => ours.extend(['$', '{', digit, '}']),
            (_, Some(literal)) | (literal, None) => ours.push(literal),
        }
    }
    ours
}

pub(crate) fn in_case(name: String, case: Option<char>) -> String {
    match case {
        Some('L') => name.to_lowercase(),
        Some(_) => name.to_uppercase(),
        None => name,
    }
}

impl PrincipalRules {
    /// For messages.
    pub const ALLOWED: &str = "DEFAULT or RULE:PATTERN/REPLACEMENT/[L|U], separated by commas; \
        patterns have no look-around and no back-references";

    /// `None` unless the text is what [`PrincipalRules::ALLOWED`] describes.
    #[must_use]
    pub fn parse(mut text: &str) -> Option<PrincipalRules> {
        let mut rules = Vec::new();
        loop {
            if let Some(rest) = text.trim_start().strip_prefix("DEFAULT") {
                rules.push(Rule::Default);
                text = rest;
            } else {
                let (pattern, rest) = split(text.trim_start().strip_prefix("RULE:")?)?;
                let (replacement, rest) = split(rest)?;
                let case = rest.chars().next().filter(|it| matches!(it, 'L' | 'U'));
                rules.push(Rule::Replace(
                    Regex::new(&format!("^(?:{pattern})$")).ok()?,
                    from_java(replacement),
                    case,
                ));
                text = &rest[usize::from(case.is_some())..];
            }
            if text.trim().is_empty() {
                return Some(PrincipalRules(rules));
            }
            text = text.trim_start().strip_prefix(',')?;
        }
    }

    /// The user for a subject in the form of RFC 2253; `None` if the rules give no valid name.
    #[must_use]
    pub fn apply(&self, subject: &str) -> Option<String> {
        self.map(subject).ok().flatten()
    }

    /// `None` if no rule matches, or the first one gives an empty name. An error ends the login: the next
    /// name may be one that many share, and a missing group may be a denied one.
    fn map(&self, subject: &str) -> Result<Option<String>, Failure> {
        let name = self
            .0
            .iter()
            .find_map(|rule| rule.apply(subject))
            .transpose()?;
        if name
            .as_ref()
            .is_some_and(|it| it.len() > crate::NAME_BYTES_MAX)
        {
            return Err(
                "the certificate gives a user or a group of more than 1024 bytes; shorten it with a rule",
            );
        }
        Ok(name.filter(|it| !it.is_empty()))
    }
}

/// How a certificate names its user and its groups.
#[derive(Clone, Debug, Default)]
pub struct CertificateRules {
    /// The kinds of names that `user` gets, in this order: some of [`CertificateRules::SOURCES`].
    pub sources: Vec<String>,
    pub user: PrincipalRules,
    pub groups: PrincipalRules,
}

impl CertificateRules {
    /// Case does not matter.
    pub const SOURCES: [&str; 4] = ["subject", "uri", "dns", "email"];

    /// Returns the user and the groups. `names` are like `OU=a` and `DNS:a`.
    ///
    /// # Errors
    /// No rule gives a user, a name could be that of another identity, or the groups exceed their limits.
    pub fn apply(&self, subject: &str, names: &[String]) -> Result<(String, Groups), Failure> {
        let typed = names
            .iter()
            .filter_map(|it| it.split_once(':'))
            .chain([("subject", subject)]);
        let user = self
            .sources
            .iter()
            .flat_map(|source| {
                typed
                    .clone()
                    .filter(|(kind, _)| kind.eq_ignore_ascii_case(source))
            })
            .find_map(|(kind, name)| self.user_of(kind, name).transpose())
            .ok_or("no rule of tls_principal_rules matches a name of tls_principal_from")??;

        let groups = names
            .iter()
            .filter_map(|name| self.groups.map(name).transpose());
        Ok((
            user,
            Groups::named(Result::<Vec<_>, _>::from_iter(groups)?)?,
        ))
    }

    fn user_of(&self, kind: &str, name: &str) -> Result<Option<String>, Failure> {
        let user = self.user.map(name)?;

        // A CA's constraint on URIs does not apply to `CN=spiffe://...`.
        let imitates_uri =
            kind != "URI" && name.contains("://") && user.as_deref().is_some_and(is_uri);
        if imitates_uri
            && self.sources.iter().any(|it| it.eq_ignore_ascii_case("uri"))
            && !mutant("I68")
        {
            return Err(
                "the user looks like a URI, but comes from another field; put it into subjectAltName=URI",
            );
        }
        Ok(user)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(rule: &str, subject: &str, names: &[String]) -> Result<String, Failure> {
        let rules = CertificateRules {
            sources: vec!["uri".into(), "subject".into()],
            user: PrincipalRules::parse(rule).unwrap(),
            groups: PrincipalRules::parse("RULE:OU=([^,]+).*/$1/").unwrap(),
        };
        Ok(rules.apply(subject, names)?.0)
    }

    #[test]
    fn a_name_that_is_cut_at_an_escape_is_rejected() {
        for rule in [
            "RULE:CN=([^,]+).*/$1/,DEFAULT",
            "RULE:CN=(?<name>.*?),.*/${name}/",
        ] {
            assert!(
                user(rule, r"CN=Smith\, John,O=Bank", &[])
                    .unwrap_err()
                    .contains("cuts a name")
            );
            assert_eq!(user(rule, r"CN=a\\,O=Bank\, Inc.", &[]).unwrap(), r"a\\");
        }
        user("DEFAULT", "CN=a", &[r"OU=Risk\, London".into()]).expect_err("a group is cut");

        let cuts_unused_group = "RULE:CN=([^,]+),O=([^,]+).*/$1/";
        assert_eq!(
            user(cuts_unused_group, r"CN=a,O=Bank\, Inc.", &[]).unwrap(),
            "a"
        );
    }

    #[test]
    fn a_long_name_is_not_skipped() {
        for kind in ["URI:a://", "OU="] {
            let name = kind.to_owned() + &"a".repeat(crate::NAME_BYTES_MAX + 1);
            assert!(
                user("DEFAULT", "O=SPIRE", &[name])
                    .unwrap_err()
                    .contains("1024 bytes")
            );
        }
    }

    #[test]
    fn a_subject_cannot_pass_for_a_uri() {
        let rule = "RULE:CN=(.*)/$1/,DEFAULT";
        let subject = "CN=spiffe://a/b";
        user(rule, subject, &[]).expect_err("it has no such URI");
        assert_eq!(
            user(rule, subject, &["URI:spiffe://a/b".into()]).unwrap(),
            "spiffe://a/b"
        );
        assert_eq!(user("DEFAULT", subject, &[]).unwrap(), subject);
    }
}
