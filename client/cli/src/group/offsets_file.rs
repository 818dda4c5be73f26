//! The file of `group reset-offsets --from-file`: rows of topic, partition and offset, perhaps after a
//! group, as `kafka-consumer-groups` exports them.

use std::collections::BTreeMap;

use highwater_client::group::TopicPartition;

use crate::confirmation::some_of;

/// Room for 100,000 partitions with long names.
pub(super) const BYTES_MAX: u64 = 32 << 20;
const COLUMNS: [&str; 3] = ["topic", "partition", "offset"];
/// If a row has as many of one as of another, the later one counts.
const SEPARATORS: [char; 4] = ['|', '\t', ';', ','];

/// What a file has for one group.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Listed {
    pub offsets: BTreeMap<TopicPartition, i64>,
    /// The file's only group, if that is another one.
    pub other_group: Option<String>,
}

/// The positions of the fields in each row.
#[derive(Clone, Copy, Debug)]
struct Layout {
    group: Option<usize>,
    /// Those of [`COLUMNS`].
    columns: [usize; 3],
    width: usize,
}

impl Layout {
    /// The layout of a header that names all columns.
    fn of_header(fields: &[String]) -> Option<Layout> {
        let position = |name| fields.iter().position(|it| it.eq_ignore_ascii_case(name));
        let [topic, partition, offset] = COLUMNS.map(position);
        let names_group = |field: &String| {
            let letters = field.to_lowercase().replace([' ', '_', '-', '.'], "");
            ["group", "groupid", "consumergroup"].contains(&letters.as_str())
        };
        Some(Layout {
            group: fields.iter().position(names_group),
            columns: [topic?, partition?, offset?],
            width: fields.len(),
        })
    }

    /// The layout of a file without a header that begins with this row.
    fn of_row(fields: &[String]) -> Layout {
        let first = usize::from(fields.len() == COLUMNS.len() + 1);
        Layout {
            group: (first > 0).then_some(0),
            columns: [first, first + 1, first + 2],
            width: first + COLUMNS.len(),
        }
    }

    fn form(self) -> &'static str {
        match self.group {
            Some(_) => "GROUP,TOPIC,PARTITION,OFFSET, for example billing,orders,0,1000",
            None => "TOPIC,PARTITION,OFFSET, for example orders,0,1000",
        }
    }
}

/// Splits at the separator that gives the most fields. The name of a group may contain any of them.
fn fields_of(line: &str) -> Vec<String> {
    let split = |separator| {
        let mut is_quoted = false;
        let fields = line.split(move |letter| {
            is_quoted ^= letter == '"';
            letter == separator && !is_quoted
        });
        Vec::from_iter(fields)
    };
    let fields = SEPARATORS.map(split).into_iter().max_by_key(Vec::len);
    let mut fields = Vec::from_iter(fields.into_iter().flatten().map(unquoted));
    while fields.pop_if(|it| it.is_empty()).is_some() {}
    fields
}

fn unquoted(field: &str) -> String {
    let field = field.trim();
    match field.strip_prefix('"').and_then(|it| it.strip_suffix('"')) {
        Some(inner) => inner.trim().replace("\"\"", "\""),
        None => field.trim_matches('\'').trim().to_owned(),
    }
}

/// The offsets of `group`. Rows before a header are titles. Without a header, every row has exactly the
/// three columns, or every row has a group before them.
pub(crate) fn parse(text: &str, group: &str) -> Result<Listed, String> {
    let rows = (1..)
        .zip(text.lines())
        .map(|(number, line)| (number, line, fields_of(line)));
    // Excel reads "sep=;" as the name of the separator.
    let is_remark =
        |line: &str| line.starts_with('#') || (line.starts_with("sep=") && line.len() == 5);
    let rows = rows.filter(|(_, line, fields)| !fields.is_empty() && !is_remark(line));
    let mut titles = rows
        .clone()
        .take_while(|(.., fields)| row_of(fields, Layout::of_row(fields).columns).is_none());
    let header = titles.find_map(|(number, _, fields)| Some((number, Layout::of_header(&fields)?)));
    let last_title = header.map_or(0, |(number, _)| number);
    let mut layout = header.map(|(_, layout)| layout);
    let mut groups: BTreeMap<String, BTreeMap<TopicPartition, i64>> = BTreeMap::new();
    for (number, line, fields) in rows.filter(|it| it.0 > last_title) {
        let layout = *layout.get_or_insert_with(|| Layout::of_row(&fields));
        let owner = layout
            .group
            .map_or(Some(group), |at| fields.get(at).map(String::as_str));
        let owner = owner.filter(|it| fields.len() <= layout.width && !it.is_empty());
        let Some((owner, (partition, offset))) = owner.zip(row_of(&fields, layout.columns)) else {
            return Err(format!("line {number}: {line:?} is not {}", layout.form()));
        };
        let offsets = groups.entry(owner.to_owned()).or_default();
        if let Some(former) = offsets.insert(partition, offset).filter(|it| *it != offset) {
            return Err(format!(
                "line {number}: {line:?} contradicts an earlier line with offset {former}; remove one"
            ));
        }
    }
    if let Some(offsets) = groups.remove(group) {
        return Ok(Listed {
            offsets,
            other_group: None,
        });
    }
    let names = Vec::from_iter(groups.keys().map(|it| format!("{it:?}")));
    match groups.pop_first() {
        None => Err("it has no row of TOPIC,PARTITION,OFFSET".to_owned()),
        // This copies the offsets of one group to another. Without a header, orders,0,1,000 would too.
        Some((other, offsets)) if groups.is_empty() && header.is_some() => Ok(Listed {
            offsets,
            other_group: Some(other),
        }),
        Some(_) => Err(format!(
            "it has no row of group {group:?}, only of {}; name a group of the file, or write rows of \
             TOPIC,PARTITION,OFFSET",
            some_of(&names)
        )),
    }
}

fn row_of(
    fields: &[String],
    [topic, partition, offset]: [usize; 3],
) -> Option<(TopicPartition, i64)> {
    // Data frames write 5 as 5.0. In contrast, 5.000 may be five thousand.
    let number = |at: usize| fields.get(at).map(|it| it.strip_suffix(".0").unwrap_or(it));
    let partition = number(partition)?.parse().ok().filter(|it| *it >= 0)?;
    let offset = number(offset)?.parse().ok().filter(|it| *it >= 0)?;
    // A pattern would select partitions for which the file has no offset.
    let is_name = |it: &&String| !it.is_empty() && !it.contains(['*', '?']);
    let topic = fields.get(topic).filter(is_name)?;
    Some((TopicPartition::new(topic, partition), offset))
}

#[cfg(test)]
mod tests {
    use highwater_base::prng::Prng;

    use super::*;

    #[test]
    fn the_forms_of_spreadsheets_give_the_same_offsets() {
        let expected = [
            (TopicPartition::new("a", 0), 5),
            (TopicPartition::new("b", 1), 7),
        ];
        for text in [
            "\"a\",0,5\n\n b , 1 , 7 \n",
            "a;0;5;;\n;;\nb;1;7\n# checked\na;0;5",
            "Billing, May\nsep=;\nTopic;Partition;Offset\na;0;5\nb;1;7",
            "offset\ttopic\tnote\tpartition\n5\ta\t\t0\n7\tb\tlate\t1",
            "topic,offset,partition\na,5,0\nb,7,1",
            "sep=;\na;0.0;5.0\nb;1.0;7.0",
            "Consumer Group,Topic,Partition,Offset\nh,a,0,9\ng,a,0,5\ng,b,1,7",
            "g,a,0,5\nh,a,0,9\n\"g\",b,1,7\nh,c,0,1",
            "Topic;Group;Partition;Offset\na;h;0;9\na;g;0;5\nb;g;1;7",
        ] {
            let offsets = parse(text, "g").map(|it| it.offsets);
            assert_eq!(offsets, Ok(BTreeMap::from(expected.clone())), "{text}");
        }
    }

    #[test]
    fn each_group_gets_its_own_rows_whatever_its_name_is() {
        let mut prng = Prng::new(1);
        for _ in 0..500 {
            let letters = ['a', 'ä', ',', ';', '|', '\t', '"', '\'', '#', ' '];
            let mut name = |number| {
                let middle = (0..prng.below(8)).map(|_| letters[prng.below(10) as usize]);
                format!("g{}{number}", String::from_iter(middle))
            };
            let groups = [name(0), name(1), name(2)];
            let separator = SEPARATORS[prng.below(4) as usize].to_string();
            let rows = (0..).zip(&groups).map(|(offset, group): (i64, _)| {
                let quoted = format!("\"{}\"", group.replace('"', "\"\""));
                [&quoted, "t", "0", &offset.to_string()].join(&separator)
            });
            let text = Vec::from_iter(rows).join("\n");
            for (offset, group) in (0..).zip(&groups) {
                let expected = BTreeMap::from([(TopicPartition::new("t", 0), offset)]);
                assert_eq!(
                    parse(&text, group).map(|it| it.offsets),
                    Ok(expected),
                    "{text}"
                );
            }
        }
    }

    #[test]
    fn the_rows_of_other_groups_are_not_taken_silently() {
        for text in [
            "h,a,0,5",
            "a,0,1,000",
            "group,topic,partition,offset\nh,a,0,5\ni,b,0,5",
        ] {
            let error = parse(text, "g").expect_err(text);
            assert!(error.contains("no row of group \"g\""), "{error}");
        }
        let copied = parse("group,topic,partition,offset\nh,a,0,5", "g").expect("one group");
        assert_eq!(
            (copied.offsets.len(), copied.other_group.as_deref()),
            (1, Some("h"))
        );
        let error = parse("g,a,0,5\na,1,5", "g").expect_err("a row lacks its group");
        assert!(error.starts_with("line 2: "), "{error}");
    }

    #[test]
    fn a_wrong_row_is_named() {
        for wrong in [
            "a,0",
            "a,b,c",
            "a,-1,5",
            "a,0,-5",
            "a,1,5,metadata",
            "a,1,1,000",
            "a,0,2",
            "a,1,1.000",
            "a*,1,2",
            "topic,offset,partition",
        ] {
            let error = parse(&format!("a,0,1\n{wrong}"), "g").expect_err(wrong);
            assert!(error.starts_with("line 2: "), "{error}");
        }
        assert!(
            parse("a,0,x\na,1,1", "g")
                .expect_err("no title")
                .starts_with("line 1: ")
        );
        assert!(parse("topic,partition,offset", "g").is_err());
    }
}
