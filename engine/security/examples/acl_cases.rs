//! Prints random ACLs, and a million questions with our answers, for `tests/clients`.

use std::io::{BufWriter, Write};

use highwater_base::prng::Prng;
use highwater_security::acl::{Acl, AclFilter};
use highwater_security::authorizer::{Acls, Subject};

fn pick<T: Copy>(random: &mut Prng, values: &[T]) -> T {
    values[random.below(values.len() as u64) as usize]
}

/// Few values, so that entries overlap. A question has no wildcards.
fn random_acl(random: &mut Prng, is_question: bool) -> Result<Acl, String> {
    let from = usize::from(is_question);
    let name: String = (0..=random.below(3))
        .map(|_| pick(random, &['a', 'a', 'a', 'b', '*', 'é']))
        .collect();
    let operations = [2, 2, 2, 2, 3, 4, 4, 5, 6, 7, 8, 8, 9, 10, 11, 12];
    let codes = [
        &[2, 2, 2, 3, 5][..],
        &[3, 4],
        &operations[4 * from..],
        &[2, 3, 3, 3],
    ];
    let principal = pick(
        random,
        &["User:*", "User:a", "User:a", "User:ab", "User:root"][from..],
    );
    let host = pick(
        random,
        &["*", "*", "10.0.0.1", "10.0.0.10", "0:0:0:0:0:0:0:1"][2 * from..],
    );
    Acl::from_parts(codes.map(|it| pick(random, it)), [&name, principal, host])
}

fn words(acl: &Acl) -> String {
    let codes = acl.codes().map(|it| it.to_string()).join(" ");
    format!("{codes} {} {} {}", acl.name, acl.principal, acl.host)
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let (random, mut out) = (&mut Prng::new(1), BufWriter::new(std::io::stdout().lock()));
    let (mut acls, super_users) = (Acls::default(), ["User:root".to_owned()]);
    for _ in 0..5000 {
        let mut changes: Vec<Acl> = acls
            .matching(&AclFilter::ALL)
            .filter(|_| random.chance(3, 4))
            .cloned()
            .collect();
        for _ in 0..random.below(120) {
            changes.push(random_acl(random, false)?);
        }
        for acl in changes {
            acls.set(&acl, !acls.contains(&acl));
            writeln!(out, "toggle {} {}", words(&acl), acls.count())?;
        }
        for index in 0..200 {
            let it = random_acl(random, true)?;
            let subject = Subject::new(
                it.principal.clone(),
                Default::default(),
                it.host.parse()?,
                &super_users,
            );
            let verdict = acls.decide(&subject, it.operation, (it.resource_type, &it.name));
            writeln!(out, "verdict {} {}", words(&it), verdict.allows())?;
            if index < 10 {
                writeln!(
                    out,
                    "any-topic {} {}",
                    words(&it),
                    acls.may_write_any_topic(&subject)
                )?;
                let filter = AclFilter {
                    codes: [
                        it.resource_type as i8,
                        AclFilter::MATCH,
                        AclFilter::ANY,
                        AclFilter::ANY,
                    ],
                    texts: [Some(it.name.clone()), None, None],
                };
                writeln!(
                    out,
                    "filter {} {}",
                    words(&it),
                    acls.matching(&filter).count()
                )?;
            }
        }
    }
    Ok(out.flush()?)
}
