//! Translates the syntax of RE2/J, which Kafka uses, into that of the regex crate.
//!
//! In RE2/J the classes `\w`, `\d` and `\s` are ASCII, punctuation without a meaning is a literal, classes
//! do not nest, and a repetition cannot be repeated.

const REPEATS_MAX: u32 = 1000;

pub(super) fn translate(mut text: &str) -> Result<String, String> {
    let mut out = String::new();
    while !text.is_empty() {
        if let Some(length) = repetition(text)? {
            let length = length + usize::from(text[length..].starts_with('?'));
            out += take(&mut text, length);
            if repetition(text)?.is_some() {
                return Err("a repetition follows another; put the first in parentheses".into());
            }
        } else if let Some(rest) = text.strip_prefix(r"\Q") {
            let (literal, rest) = rest.split_once(r"\E").unwrap_or((rest, ""));
            out += &regex::escape(literal);
            text = rest;
        } else if text.starts_with('[') {
            out += &class(&mut text)?;
        } else if text.starts_with(['(', ')', '|', '^', '$', '.', '-']) {
            out += take(&mut text, 1);
        } else {
            out += &atom(&mut text)?;
        }
    }
    Ok(out)
}

fn take<'a>(text: &mut &'a str, length: usize) -> &'a str {
    let (taken, rest) = text.split_at(text.ceil_char_boundary(length));
    *text = rest;
    taken
}

/// The length of the repetition with which `text` begins.
fn repetition(text: &str) -> Result<Option<usize>, String> {
    let Some(rest) = text.strip_prefix('{') else {
        return Ok(text.starts_with(['*', '+', '?']).then_some(1));
    };
    let after = rest.trim_start_matches(|it: char| it.is_ascii_digit() || it == ',');
    let counts = &rest[..rest.len() - after.len()];
    let (least, most) = counts.split_once(',').unwrap_or((counts, ""));
    if !after.starts_with('}') || least.is_empty() || most.contains(',') {
        return Ok(None);
    }
    let is_allowed =
        |it: &str| it.is_empty() || it.parse::<u32>().is_ok_and(|it| it <= REPEATS_MAX);
    if !is_allowed(least) || !is_allowed(most) {
        return Err(format!(
            "it repeats {{{counts}}} times; allowed are {REPEATS_MAX}"
        ));
    }
    Ok(Some(counts.len() + 2))
}

/// Takes one literal character or escape sequence.
fn atom(text: &mut &str) -> Result<String, String> {
    let first = take(text, 1);
    if first != r"\" {
        return Ok(regex::escape(first));
    }
    let name = take(text, 1);
    let octal_digits = text
        .bytes()
        .take(2)
        .take_while(|it| (b'0'..b'8').contains(it))
        .count();
    let length = match name {
        "w" | "d" | "s" | "W" | "D" | "S" => {
            let negation = if name < "a" { "^" } else { "" };
            let set = match name {
                "w" | "W" => "0-9A-Za-z_",
                "d" | "D" => "0-9",
                _ => r"\t\n\f\r ",
            };
            return Ok(format!("[{negation}{set}]"));
        }
        "b" | "B" => return Ok(format!(r"(?-u:\{name})")),
        "p" | "P" | "x" if text.starts_with('{') => text.find('}').map_or(text.len(), |at| at + 1),
        "p" | "P" => 1,
        "x" => 2,
        "a" | "f" | "n" | "r" | "t" | "v" | "A" | "z" => 0,
        _ if name == "0" || ("1".."8").contains(&name) && octal_digits > 0 => octal_digits,
        _ if name.starts_with(|it: char| !it.is_ascii_alphanumeric()) => {
            return Ok(regex::escape(name));
        }
        _ => return Err(format!(r"\{name} is no escape sequence")),
    };
    Ok(format!(r"\{name}{}", take(text, length)).replace("p{^", "P{"))
}

/// Takes a class in brackets.
fn class(text: &mut &str) -> Result<String, String> {
    let mut out = take(text, 1 + usize::from(text.starts_with("[^"))).to_owned();
    while !text.is_empty() {
        let after_name = text.strip_prefix("[:").and_then(|it| {
            it.trim_start_matches(|it: char| it.is_ascii_lowercase() || it == '^')
                .strip_prefix(":]")
        });
        let item = match after_name {
            Some(rest) => take(text, text.len() - rest.len()).to_owned(),
            None => atom(text)?,
        };
        out += &item;
        let is_set = ["[", r"\p", r"\P"].iter().any(|it| item.starts_with(it));
        if !is_set && text.starts_with('-') && !text.starts_with("-]") {
            out += take(text, 1);
            out += &atom(text)?;
        }
        if text.starts_with(']') {
            return Ok(out + take(text, 1));
        }
    }
    Err("a class lacks its closing bracket".into())
}

#[cfg(test)]
mod tests {
    use highwater_base::prng::Prng;

    use crate::pattern::Pattern;

    #[test]
    fn patterns_mean_what_they_mean_in_re2j() {
        let long = r"(^region\.payments\.settlement\..*)|".repeat(200) + "eu";
        for (text, matching, other) in [
            (r"[\w-]{1,36}\.\w{1,63}", "eu-1.orders", "é.orders"),
            (r"[\w-.]+", "eu-1.a", "a/b"),
            (r"[^[]+", "a", "["),
            (r"a|${stage}", "a", "stage"),
            (r"a{,2}", "a{,2}", "aa"),
            (r"[]a&&b]", "b", "c"),
            (r"[[:digit:]a-c-]+", "1b-", "d"),
            (r"(?i)(?P<n>a)+?(?-i:b)", "Ab", "AB"),
            (r"\<\x41\101\pL\b", "<AAa", "AAa"),
            (&long, "eu", "us"),
        ] {
            let pattern = Pattern::new(text).expect(text);
            assert!(
                pattern.matches(matching) && !pattern.matches(other),
                "{text}"
            );
        }
        for text in [
            "^(?!__).*",
            "a*+",
            "a{1001}",
            r"(a)\1",
            "[a",
            r"a\",
            r"\u0041",
        ] {
            assert!(Pattern::new(text).is_err(), "{text}");
        }
    }

    #[test]
    fn any_text_translates_or_is_rejected_and_matches_itself_when_quoted() {
        let alphabet = Vec::from_iter(r"\[]{}()^-:,*?017pxwQé".chars());
        let mut prng = Prng::new(1);
        for _ in 0..2000 {
            let text = String::from_iter(
                (0..prng.below(9)).map(|_| alphabet[prng.below(alphabet.len() as u64) as usize]),
            );
            let _ = Pattern::new(&text);
            assert!(
                Pattern::new(&format!(r"\Q{text}\E"))
                    .unwrap()
                    .matches(&text),
                "{text}"
            );
        }
    }
}
