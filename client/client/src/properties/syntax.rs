//! Lines, keys and values.
//!
//! Java reads a backslash as an escape or as a line continuation, and librdkafka's tools read it as itself.
//! A key that only one of them has decides for its own line. The other lines are Java's, unless the file
//! has keys that only librdkafka has, and none that only Java has.

use super::Entry;

const LIBRDKAFKA_KEYS: [&str; 7] = [
    "metadata.broker.list",
    "sasl.mechanisms",
    "sasl.username",
    "sasl.password",
    "ssl.ca.location",
    "ssl.certificate.location",
    "ssl.key.location",
];
const JAVA_PREFIXES: [&str; 6] = [
    "sasl.jaas.",
    "ssl.truststore.",
    "ssl.keystore.type",
    "key.",
    "value.",
    "spring.",
];
const BLANKS: [char; 3] = [' ', '\t', '\x0c'];

/// Splits at the first `=`, `:` or blank that is not escaped.
fn split(line: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let end = line.find(|character| {
        let is_separator = matches!(character, '=' | ':') || BLANKS.contains(&character);
        let ends = is_separator && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        ends
    });
    let (key, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = rest.trim_start_matches(BLANKS);
    (key, rest.strip_prefix(['=', ':']).unwrap_or(rest))
}

fn is_continued(line: &str) -> bool {
    (line.len() - line.trim_end_matches('\\').len()) % 2 == 1
}

/// `None` if a `\u` escape is invalid.
fn unescape(text: &str) -> Option<String> {
    // Java writes a character beyond U+FFFF as two escapes.
    let mut units = Vec::new();
    let mut characters = text.chars();
    while let Some(mut character) = characters.next() {
        if character == '\\' {
            character = match characters.next()? {
                't' => '\t',
                'n' => '\n',
                'f' => '\x0c',
                'r' => '\r',
                'u' => {
                    let add_digit = |sum: u32, _| Some(sum * 16 + characters.next()?.to_digit(16)?);
                    units.push((0..4).try_fold(0, add_digit)? as u16);
                    continue;
                }
                other => other,
            };
        }
        units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).ok()
}

pub(super) fn entries(text: &str) -> Result<Vec<Entry>, String> {
    // A caller that has read the file itself passes its byte order mark along.
    let text = crate::file::decode(text.as_bytes())?;
    let lines = text.split('\n').map(|it| it.trim_start_matches(BLANKS));
    let is_of_librdkafka = |line: &str| LIBRDKAFKA_KEYS.contains(&split(line).0);
    let is_of_java = |line: &str| JAVA_PREFIXES.iter().any(|it| line.starts_with(it));
    let is_file_literal = lines.clone().any(is_of_librdkafka) && !lines.clone().any(is_of_java);

    let mut found = Vec::new();
    let mut lines = lines.zip(1..);
    while let Some((first, number)) = lines.next() {
        if first.trim().is_empty() || first.starts_with(['#', '!']) {
            continue;
        }
        // PEM has no backslashes of its own.
        let is_pem = split(first).1.trim_start().starts_with("-----BEGIN");
        let is_literal = is_of_librdkafka(first) || is_file_literal && !is_pem;
        let (mut whole, mut last) = (first.to_owned(), first);
        while !is_literal && is_continued(last) {
            last = lines.next().map_or("", |(line, _)| line);
            whole.pop();
            whole.push_str(last);
        }
        let read = |part: &str| {
            let read = if is_literal {
                Some(part.to_owned())
            } else {
                unescape(part)
            };
            read.ok_or_else(|| {
                format!(r"line {number}: \u is not a valid Unicode escape; write a backslash as \\")
            })
        };
        let (key, value) = split(&whole);
        found.push(Entry {
            line: Some(number),
            key: read(key)?,
            value: read(value)?.trim().to_owned(),
        });
    }
    Ok(found)
}

/// The line number, key and value of each setting in a properties file for Java or librdkafka.
///
/// # Errors
/// An escape is invalid.
pub fn parse_properties(text: &str) -> Result<Vec<(usize, String, String)>, String> {
    let triple = |it: Entry| (it.line.unwrap_or_default(), it.key, it.value);
    Ok(entries(text)?.into_iter().map(triple).collect())
}

#[cfg(test)]
mod tests {
    use highwater_base::prng::Prng;

    use super::*;

    fn pairs(text: &str) -> Vec<String> {
        let all = entries(text).expect(text);
        all.iter()
            .map(|it| format!("{}={}", it.key, it.value))
            .collect()
    }

    #[test]
    fn java_has_three_separators_continuations_and_escapes() {
        let text = "! C:\\users\\\n # b\na : 1\rb 2\r\n\
                    c\\:d=x\\\n   y\\u00e4\\ud83c\\udf0a\ne\nf=\\\\\ng=1\\";
        assert_eq!(
            pairs(text),
            ["a=1", "b=2", "c:d=xyä🌊", "e=", r"f=\", "g=1"]
        );
        for wrong in ["\na=C:\\users", "\na=\\ud83c", "\na=\\u12"] {
            assert!(parse_properties(wrong).unwrap_err().starts_with("line 2: "));
        }
    }

    #[test]
    fn librdkafka_has_no_escapes() {
        let (password, id) = (r"sasl.password=pa\ss\tword\u\", r"client.id=a\b");
        assert_eq!(pairs(&format!("{password}\n{id}")), [password, id]);
        let mixed = pairs(&format!("{password}\n{id}\nssl.truststore.type=PEM"));
        assert_eq!(mixed[..2], [password, "client.id=ab"]);
        let pem = pairs("sasl.username=a\nssl.ca.pem=-----BEGIN\\nA\\\n B");
        assert_eq!(pem[1], "ssl.ca.pem=-----BEGIN\nAB");
    }

    #[test]
    fn any_value_survives_the_way_that_java_writes_it() {
        let characters = ['a', 'u', '\\', '=', ':', '#', ' ', '\n', 'ä', '🌊'];
        for seed in 0..2000 {
            let mut random = Prng::new(seed);
            let middle = (0..random.below(10)).map(|_| characters[random.below(10) as usize]);
            let value = format!("<{}>", String::from_iter(middle));
            let mut text = "key=".to_owned();
            for unit in value.encode_utf16() {
                text += ["", "", "\\\n  ", "\\\r\n\t"][random.below(4) as usize];
                text += &match u8::try_from(unit).map(char::from) {
                    Ok(plain @ ('a' | 'u')) => plain.to_string(),
                    Ok(special @ ' '..='~') => format!("\\{special}"),
                    _ => format!("\\u{unit:04X}"),
                };
            }
            assert_eq!(pairs(&text), [format!("key={value}")], "{text}");
        }
    }
}
