//! The file of `group reset-offsets --from-file`: rows of topic, partition and offset.

use std::collections::BTreeMap;

use highwater_client::group::TopicPartition;

/// Room for 100,000 partitions with long names.
pub(super) const BYTES_MAX: u64 = 32 << 20;
const COLUMNS: [&str; 3] = ["topic", "partition", "offset"];

/// No topic's name has a separator, a quote or a space.
fn fields_of(line: &str) -> Vec<&str> {
    let fields = line.split([',', ';', '\t', '|']);
    let mut fields = Vec::from_iter(fields.map(|it| it.trim().trim_matches(['"', '\'']).trim()));
    while fields.pop_if(|it| it.is_empty()).is_some() {}
    fields
}

/// The position of each column, if this row is a header that names all of them.
fn header_of(fields: &[&str]) -> Option<[usize; 3]> {
    let position = |name| fields.iter().position(|it| it.eq_ignore_ascii_case(name));
    let [topic, partition, offset] = COLUMNS.map(position);
    Some([topic?, partition?, offset?])
}

/// Rows before a header are titles. Without a header, every row has exactly the three columns.
pub(super) fn parse(text: &str) -> Result<BTreeMap<TopicPartition, i64>, String> {
    let rows = (1..)
        .zip(text.lines())
        .map(|(number, line)| (number, line, fields_of(line)));
    let rows = rows.filter(|(_, line, fields)| !fields.is_empty() && !line.starts_with('#'));
    let mut titles = rows
        .clone()
        .take_while(|(.., fields)| row_of(fields, [0, 1, 2]).is_none());
    let header =
        titles.find_map(|(number, _, fields)| Some((number, header_of(&fields)?, fields.len())));
    let (last_title, columns, width) = header.unwrap_or((0, [0, 1, 2], 3));
    let mut offsets = BTreeMap::new();
    for (number, line, fields) in rows.filter(|it| it.0 > last_title) {
        let Some((partition, offset)) = row_of(&fields, columns).filter(|_| fields.len() <= width)
        else {
            return Err(format!(
                "line {number}: {line:?} is not TOPIC,PARTITION,OFFSET, for example orders,0,1000"
            ));
        };
        if let Some(former) = offsets.insert(partition, offset).filter(|it| *it != offset) {
            return Err(format!(
                "line {number}: {line:?} contradicts an earlier line with offset {former}; remove one"
            ));
        }
    }
    match offsets.is_empty() {
        true => Err("it has no row of TOPIC,PARTITION,OFFSET".to_owned()),
        false => Ok(offsets),
    }
}

fn row_of(
    fields: &[&str],
    [topic, partition, offset]: [usize; 3],
) -> Option<(TopicPartition, i64)> {
    let partition = fields.get(partition)?.parse().ok().filter(|it| *it >= 0)?;
    let offset = fields.get(offset)?.parse().ok().filter(|it| *it >= 0)?;
    // A pattern would select partitions for which the file has no offset.
    let is_name = |it: &&&str| !it.is_empty() && !it.contains(['*', '?']);
    let topic = fields.get(topic).filter(is_name)?;
    Some((TopicPartition::new(topic, partition), offset))
}

#[cfg(test)]
mod tests {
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
        ] {
            assert_eq!(parse(text), Ok(BTreeMap::from(expected.clone())), "{text}");
        }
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
            "a*,1,2",
            "topic,offset,partition",
        ] {
            let error = parse(&format!("a,0,1\n{wrong}")).expect_err(wrong);
            assert!(error.starts_with("line 2: "), "{error}");
        }
        assert!(
            parse("a,0,x\na,1,1")
                .expect_err("no title")
                .starts_with("line 1: ")
        );
        assert!(parse("topic,partition,offset").is_err());
    }
}
