//! `highwater mirror verify`.

use clap::Args;
use highwater_cli_base::CommandError;
use highwater_cli_base::output::{counted, line, warn};
use highwater_cli_base::progress::Waiting;
use highwater_cli_base::watch::Report;
use highwater_meta::mirror::account::{Entry, Subject, Weight};
use highwater_mirror::verify::Verified;
use highwater_mirror::{Account, chosen};
use serde_json::{Value, json};

use super::{Named, SourceAccess, failed, find, show};

const COLUMNS: [&str; 8] = [
    "TOPIC",
    "PARTITION",
    "START",
    "END",
    "EQUAL",
    "COMPACTED",
    "DIFFERENT",
    "NOT COPIED",
];
const SHOWN_EVERY_MS: u64 = 300;

#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    named: Named,
    /// Only this topic. May be repeated.
    #[arg(long = "topic", value_name = "TOPIC")]
    topics: Vec<String>,
    #[command(flatten)]
    access: SourceAccess,
}

pub(super) async fn run(
    Arguments {
        named,
        topics,
        access,
    }: &Arguments,
) -> Result<(), CommandError> {
    let client = named.common.connect.connect().await?;
    let (mirror, all) = find(&client, &named.name).await?;
    chosen(&all, topics).map_err(failed)?;
    let sites = access.connect(&client, &mirror).await?;

    let (mut results, mut equal, mut waiting) = (Vec::new(), 0, Waiting::default());
    let mut shown_ns = client.now().plus_ms(SHOWN_EVERY_MS);
    for copy in all
        .topics
        .iter()
        .filter(|it| topics.is_empty() || topics.contains(&it.link.topic))
    {
        let topic = &copy.link.topic;
        for partition in 0..copy.partitions.len() as i32 {
            let result = sites
                .verify(copy, partition, &mut |it, left| {
                    if let now = client.now()
                        && now.reached(shown_ns)
                    {
                        shown_ns = now.plus_ms(SHOWN_EVERY_MS);
                        waiting.show(
                            now,
                            &format!(
                                "{} equal; {left} offsets left in {topic}-{partition}.",
                                counted(equal + it.equal, "record")
                            ),
                        );
                    }
                })
                .await;
            let problem = result
                .as_ref()
                .map_or_else(|it| Some(it.to_string()), |it| it.first_difference.clone());

            let it = result.unwrap_or_default();
            equal += it.equal;
            results.push(Compared {
                topic,
                partition,
                verified: it,
                problem,
            });
        }
    }
    drop(waiting);

    let account = sites.account(topics).await.map_err(failed)?;
    if results.is_empty() && !account.entries().iter().any(leaves_records_out) {
        return Err(CommandError::Nothing(
            "the mirror has no partition to verify".into(),
        ));
    }
    // The document is a list of partitions, so the entries go to standard error.
    if named.common.json {
        account.sentences().iter().for_each(|it| warn(it));
    }
    report(results, equal, &account).print(named.common.json)
}

/// Whether the clusters differ in records outside the ranges that were compared, other than by the lag.
fn leaves_records_out(entry: &Entry) -> bool {
    match entry.subject {
        Subject::Topics | Subject::History => entry.weight != Weight::Note,
        Subject::Records | Subject::Groups | Subject::Settings | Subject::Rights => false,
    }
}

struct Compared<'a> {
    topic: &'a String,
    partition: i32,
    verified: Verified,
    problem: Option<String>,
}

fn report(results: Vec<Compared<'_>>, equal: u64, account: &Account) -> Report {
    let mut table = show::table(&COLUMNS, 1);
    let (mut rows, mut problems) = (Vec::new(), Vec::new());
    for Compared {
        topic,
        partition,
        verified: it,
        problem,
    } in results
    {
        problems.extend(
            problem
                .iter()
                .map(|it| line(&format!("{topic}-{partition}: {it}"))),
        );
        let figures = [
            partition.into(),
            it.offsets.start,
            it.offsets.end,
            it.equal as i64,
            it.compacted as i64,
            it.different as i64,
            it.uncopied,
        ];
        table.row(
            [topic.clone()]
                .into_iter()
                .chain(figures.map(|it| it.to_string()))
                .collect(),
        );
        let mut row = Value::from_iter(
            [
                "partition",
                "start",
                "end",
                "equal",
                "compacted",
                "different",
                "uncopied",
            ]
            .into_iter()
            .zip(figures),
        );
        (row["topic"], row["problem"]) = (json!(topic), json!(problem));
        rows.push(row);
    }
    let text = format!(
        "{}{}{}{} equal; {} with a problem\n",
        table.render(),
        problems.concat(),
        show::account_text(account),
        counted(equal, "record"),
        counted(problems.len() as u64, "partition")
    );
    let has_failed = !problems.is_empty()
        || account.has_faults()
        || account.entries().iter().any(leaves_records_out);
    Report {
        failure: has_failed.then_some(CommandError::Shown),
        ..Report::new(rows.into(), text)
    }
}
