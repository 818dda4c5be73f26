//! Seeded properties of the parsers, exchanges and buckets.

#![cfg(feature = "server")]

use std::collections::BTreeSet;

use highwater_base::prng::Prng;
use highwater_security::acl::{Acl, Operation, ResourceType};
use highwater_security::authorizer::{Acls, Subject};
use highwater_security::buckets::Buckets;
use highwater_security::groups::{Groups, Membership};
use highwater_security::kerberos_rules::KerberosRules;
use highwater_security::principal_rules::PrincipalRules;
use highwater_security::quota::Limit;
use highwater_security::scram::{Client, Credential, Hash, Server};
use highwater_security::seal::{Opened, Seal};
use highwater_security::token::openid::Attempt;
use highwater_security::{Secret, sasl};

fn name(random: &mut Prng) -> String {
    let pieces = ["a", "=", ",", "=2C", "=3D", "é", ":", "r=", "$1", "/"];
    (0..=random.below(6))
        .map(|_| pieces[random.below(10) as usize])
        .collect()
}

/// Flips a bit or cuts the end off.
fn corrupt(random: &mut Prng, bytes: &[u8]) -> Vec<u8> {
    let (mut bytes, at) = (bytes.to_vec(), random.below(bytes.len() as u64) as usize);
    if random.chance(1, 4) {
        bytes.truncate(at);
    } else {
        bytes[at] ^= 1 << random.below(8);
    }
    bytes
}

#[test]
fn scram_accepts_only_the_intact_exchange() {
    for seed in 0..20 {
        let (random, hash) = (&mut Prng::new(seed), Hash::ALL[seed as usize % 2]);
        let (user, password) = (name(random), Secret::new(name(random)));
        let credential = Credential::of_password(hash, &password, b"salt", 4096);
        let begin = |first: &[u8], label: &[u8]| {
            Server::begin(first, &password.derive(label), |_| credential.clone())
        };
        let (client, first) = Client::begin(hash, &user, &password.derive(b"client"));
        let (server, challenge) = begin(first.as_bytes(), b"server").unwrap();
        let (last, signature) = client.respond(challenge.as_bytes(), &password).unwrap();
        assert_eq!(server.user, user);
        assert_eq!(
            server.finish(last.as_bytes()).map(Secret::new),
            Ok(signature)
        );
        let replayed = begin(first.as_bytes(), b"later").unwrap().0;
        assert!(replayed.finish(last.as_bytes()).is_err());
        for _ in 0..200 {
            assert!(
                server.finish(&corrupt(random, last.as_bytes())).is_err(),
                "seed {seed}"
            );
            let misled = begin(&corrupt(random, first.as_bytes()), b"server");
            assert!(
                misled.and_then(|it| it.0.finish(last.as_bytes())).is_err(),
                "seed {seed}"
            );
        }
    }
}

#[test]
fn passwords_and_tokens_survive_their_encoding() {
    for seed in 0..2000 {
        let random = &mut Prng::new(seed);
        let (user, secret) = (name(random), Secret::new(name(random)));
        let (plain, bearer) = (
            sasl::encode_plain(&user, &secret),
            sasl::encode_bearer(&secret),
        );
        let login = Ok((user, secret.clone()));
        assert_eq!(sasl::decode_plain(plain.expose()), login);
        assert_ne!(sasl::decode_plain(&corrupt(random, plain.expose())), login);
        assert_eq!(sasl::decode_bearer(bearer.expose()), Ok((None, secret)));
    }
}

#[test]
fn a_sealed_datagram_opens_once() {
    let seal =
        |secrets: &[&str]| Seal::new(secrets.iter().map(|it| Secret::new(*it)).collect(), [1; 16]);
    let (mut sender, mut receiver) = (seal(&["old"]), seal(&["new", "old"]));
    let sent: Vec<_> = (0..1100_u64)
        .map(|it| sender.seal(0, &it.to_be_bytes()))
        .collect();
    let (random, mut seen) = (&mut Prng::new(1), BTreeSet::new());
    for step in 0..1000 {
        let index = step + random.below(100);
        let datagram = &sent[index as usize];
        assert!(receiver.open(0, &corrupt(random, datagram)).is_err());
        assert_eq!(
            receiver.open(0, datagram).ok(),
            seen.insert(index)
                .then(|| Opened::Message(index.to_be_bytes().to_vec()))
        );
    }
    assert!(
        seen.iter()
            .all(|it| receiver.open(0, &sent[*it as usize]).is_err())
    );
    assert!(seal(&["new"]).open(0, &sent[0]).is_err());
    assert!(seal(&["old"]).open(600_001, &sent[0]).is_err());
}

#[test]
fn a_quota_holds_on_any_number_of_cores() {
    let limit = Limit {
        bucket: 1,
        per_second: 1e6,
    };
    for count in [1, 2, 4, 16, 64] {
        let mut cores: Vec<_> = (0..count).map(|_| (Buckets::default(), 0)).collect();
        let mut total = 0;
        for now_ns in (1000..11_000_u64).map(|ms| ms * 1_000_000) {
            for index in 0..count {
                let (buckets, until_ns) = &mut cores[index];
                while *until_ns <= now_ns {
                    *until_ns = buckets.charge(now_ns, limit, 500, count as u64);
                    total += 500;
                }
                if buckets.report_at_ns().is_some_and(|at_ns| at_ns <= now_ns) {
                    let report = buckets.take_report(now_ns);
                    for other in (0..count).filter(|it| *it != index) {
                        cores[other].0.learn(now_ns, &report);
                    }
                }
            }
        }
        let saved_up = 10_000_000;
        assert!(
            (9_500_000..10_500_000).contains(&(total - saved_up)),
            "{count} cores: {total}"
        );
    }
}

#[test]
fn the_first_matching_rule_names_the_user() {
    let text = r"RULE:CN=(.*),OU=a\/b/$1_x/U, RULE:CN=(.*),O=none//, DEFAULT";
    let rules = PrincipalRules::parse(text).unwrap();
    for seed in 0..200 {
        let random = &mut Prng::new(seed);
        let name = name(random);
        assert_eq!(
            rules.apply(&format!("CN={name},OU=a/b")),
            Some(format!("{}_X", name.to_uppercase()))
        );
        assert_eq!(rules.apply(&format!("CN={name},O=none")), None);
        let longer = format!("CN={name},OU=a/bc");
        assert_eq!(rules.apply(&longer).as_ref(), Some(&longer));
        let mistyped =
            PrincipalRules::parse(&String::from_utf8_lossy(&corrupt(random, text.as_bytes())));
        assert_ne!(
            mistyped.and_then(|it| it.apply(&longer)).as_deref(),
            Some("")
        );
    }
}

#[test]
fn kerberos_rules_are_those_of_kafka() {
    let text = r"RULE:[1:$1](App\..*)s/App\.(.*)/$1/g/L, RULE:[2:$2-$1@$0](.*@B)s/@B|x//g/U,
        RULE:[1:$1@$0](.*@C)s/x/y/, RULE:[1:$1$0](x{1,2}D)s/x/y/, DEFAULT";
    let mut rules = KerberosRules::parse(text).unwrap();
    rules.default_realm = Some("A".into());
    for (principal, user) in [
        ("App.Risk@Z", "risk"),
        ("ax/hx@B", "H-A"),
        ("xx@D", "yxD"),
        ("a@A", "a"),
        ("a/h@A", "a"),
    ] {
        assert_eq!(rules.apply(principal).as_deref(), Ok(user));
    }
    for principal in [
        "a@B",
        "x@C",
        "a",
        "@A",
        "a/b/c@A",
        r"a\/b@A",
        "a@A@B",
        "WELLKNOWN/ANONYMOUS@A",
    ] {
        assert!(rules.apply(principal).is_err(), "{principal}");
    }
    for wrong in [
        "",
        "DEFAULT,",
        "RULE:[1:$2]",
        "RULE:[1:$]",
        "RULE:[3:$1]",
        "RULE:[1:$1]s/a",
    ] {
        assert!(KerberosRules::parse(wrong).is_none(), "{wrong}");
    }
    for seed in 0..200 {
        let random = &mut Prng::new(seed);
        let mistyped =
            KerberosRules::parse(&String::from_utf8_lossy(&corrupt(random, text.as_bytes())));
        let user = mistyped.and_then(|it| it.apply(&format!("App.{}@B", name(random))).ok());
        assert!(
            user.is_none_or(|it| !it.is_empty() && !it.contains(['/', '@'])),
            "seed {seed}"
        );
    }
}

#[test]
fn only_its_own_browser_resumes_a_login_in_time() {
    for seed in 0..500 {
        let random = &mut Prng::new(seed);
        let key = Secret::new(name(random));
        let Attempt {
            cookie,
            state,
            nonce,
            ..
        } = Attempt::begin(&key, &key.derive(b"random"), 1000);
        assert_eq!(
            Attempt::resume(&key, &cookie, &state, 600_999)
                .unwrap()
                .nonce,
            nonce
        );
        assert!(Attempt::resume(&key, &cookie, &state, 601_000).is_err());
        assert!(Attempt::resume(&key.derive(b"other"), &cookie, &state, 1000).is_err());
        let mut altered =
            |text: &str| String::from_utf8_lossy(&corrupt(random, text.as_bytes())).into_owned();
        assert!(Attempt::resume(&key, &altered(&cookie), &state, 1000).is_err());
        assert!(Attempt::resume(&key, &cookie, &altered(&state), 1000).is_err());
    }
}

#[test]
fn leaving_out_unnamed_groups_changes_no_verdict() {
    for seed in 0..500 {
        let random = &mut Prng::new(seed);
        let mut group = || format!("Group:{}", random.below(12));
        let mut acls = Acls::default();
        for codes in [[2, 3, 3, 3], [2, 4, 3, 3], [2, 4, 3, 2]] {
            acls.set(&Acl::from_parts(codes, ["t", &group(), "*"]).unwrap(), true);
            acls.roles.set(
                &Membership {
                    role: group(),
                    member: group(),
                },
                true,
            );
        }
        let groups = Groups::named((9..200).map(|it| it.to_string())).unwrap();
        let whole = Subject::new("User:a".into(), groups, [0; 4].into(), &[group()]);
        let narrowed = acls.narrowed(&whole);
        assert!(narrowed.groups.principals().count() <= 3);
        let decide = |it| acls.decide(it, Operation::Read, (ResourceType::Topic, "t"));
        assert_eq!(decide(&narrowed), decide(&whole), "seed {seed}");
    }
}

#[test]
fn unknown_groups_allow_only_what_every_possible_group_allows() {
    const NAMES: [&str; 6] = ["a1", "a2", "b1", "b2", "c1", "c2"];
    for seed in 0..500 {
        let random = &mut Prng::new(seed);
        let mut pick = |count: usize| random.below(count as u64) as usize;
        let mut acls = Acls::default();
        acls.set(
            &Acl::from_parts([2, 4, 3, 3], ["t", "User:*", "*"]).unwrap(),
            true,
        );
        for _ in 0..8 {
            let [group, role, member] = [(); 3].map(|()| format!("Group:{}", NAMES[pick(6)]));
            let (pattern, name) = [(3, "t1"), (3, "*"), (3, "u"), (4, "t"), (4, "t2")][pick(5)];
            let codes = [2, pattern, [3, 4][pick(2)], [2, 3][pick(2)]];
            let acl = Acl::from_parts(codes, [name, &group, "*"]).unwrap();
            let membership = Membership { role, member };
            for is_present in [true, pick(2) == 0] {
                acls.set(&acl, is_present);
                acls.roles.set(&membership, is_present);
            }
        }

        let allows = |groups: Groups, topic| {
            let subject = acls.narrowed(&Subject::new("User:a".into(), groups, [0; 4].into(), &[]));
            acls.decide(&subject, Operation::Read, (ResourceType::Topic, topic))
                .allows()
        };
        let prefix = ["", "b"][pick(2)];
        for topic in ["t1", "t22", "u"] {
            let mut possible = NAMES.into_iter().filter(|name| name.starts_with(prefix));
            let expected = allows(Groups::default(), topic)
                && possible.all(|name| allows(Groups::named([name.into()]).unwrap(), topic));
            assert_eq!(
                allows(Groups::new([], Some(prefix)).unwrap(), topic),
                expected,
                "seed {seed}, {topic}"
            );
        }
    }
}
