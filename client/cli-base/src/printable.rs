//! Makes untrusted text safe to show. Any client chooses the names of its groups, members and software.
//!
//! Tables, messages, completions and the broker's log all use this module, so that a name can neither
//! control a terminal nor forge a line.

use std::borrow::Cow;

/// Control characters, Unicode line separators, and characters that reorder the text around them.
fn is_unsafe(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{061c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}

fn replace(
    text: &str,
    needs_escape: fn(char) -> bool,
    escape: fn(char, &mut String),
) -> Cow<'_, str> {
    if !text.contains(needs_escape) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match needs_escape(character) {
            true => escape(character, &mut escaped),
            false => escaped.push(character),
        }
    }
    Cow::Owned(escaped)
}

fn push_escape(character: char, out: &mut String) {
    match character {
        '\n' | '\r' | '\t' | '\u{80}'.. => out.extend(character.escape_default()),
        _ => out.push_str(&format!("\\x{:02x}", u32::from(character))),
    }
}

/// The text as one line, with unsafe characters written as `\n`, `\x1b` or `\u{202e}`.
#[must_use]
pub fn line(text: &str) -> Cow<'_, str> {
    replace(text, is_unsafe, push_escape)
}

/// Like [`line()`], but keeps line breaks and tabs. Names in the text must already be escaped.
#[must_use]
pub fn lines(text: &str) -> Cow<'_, str> {
    replace(
        text,
        |it| is_unsafe(it) && !matches!(it, '\n' | '\t'),
        push_escape,
    )
}

/// Serialized JSON with the unsafe characters that JSON allows in strings escaped. Values do not change.
#[must_use]
pub fn json(text: &str) -> Cow<'_, str> {
    let escape = |it: char, out: &mut String| out.push_str(&format!("\\u{:04x}", u32::from(it)));
    replace(text, |it| it >= ' ' && is_unsafe(it), escape)
}

/// A name as a completion for `shell`, or `None` if inserting it cannot be made safe.
pub fn completion(name: &str, shell: &str) -> Option<String> {
    // A leading hyphen would be parsed as an option; control characters separate the candidates.
    if name.is_empty() || name.starts_with('-') || name.contains(is_unsafe) {
        return None;
    }
    let is_special = |it: char| !it.is_alphanumeric() && !matches!(it, '.' | '_' | '-' | '/');
    let escaped = match shell {
        // These shells quote what they insert.
        "zsh" | "fish" | "elvish" => Cow::Borrowed(name),
        "bash" => replace(name, is_special, |it, out| out.extend(['\\', it])),
        // PowerShell, under any of its names.
        _ => replace(name, is_special, |it, out| out.extend(['`', it])),
    };
    Some(escaped.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTILE: &str = "grün\n\t\x1b[2J\x7f\u{9b}\u{202e}";

    #[test]
    fn unsafe_characters_are_escaped_and_others_kept() {
        assert_eq!(line(HOSTILE), r"grün\n\t\x1b[2J\x7f\u{9b}\u{202e}");
        assert_eq!(lines(HOSTILE), "grün\n\t\\x1b[2J\\x7f\\u{9b}\\u{202e}");
        assert_eq!(line(&line(HOSTILE)), line(HOSTILE));
    }

    #[test]
    fn json_keeps_its_value() {
        let value = serde_json::json!({ "name": HOSTILE });
        let text = json(&format!("{value:#}")).into_owned();
        assert!(!text.contains(|it| it != '\n' && is_unsafe(it)), "{text}");
        assert_eq!(text.parse::<serde_json::Value>().expect("JSON"), value);
    }

    #[test]
    fn completions_are_quoted_for_shells_that_insert_them_verbatim() {
        let name = "a$(b c);'é";
        let complete = |shell| completion(name, shell).expect("a candidate");
        assert_eq!(complete("bash"), r"a\$\(b\ c\)\;\'é");
        assert_eq!(complete("powershell"), "a`$`(b` c`)`;`'é");
        for shell in ["zsh", "fish", "elvish"] {
            assert_eq!(complete(shell), name);
            for unusable in ["", "--yes", "a\nb", "a\tb", "a\x0bb"] {
                assert_eq!(completion(unusable, shell), None);
            }
        }
    }
}
