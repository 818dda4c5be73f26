//! The file that `highwater config-template` prints: the defaults, commented out.
//!
//! A key that is set is not the same as a key at its default: the node reduces default memory limits to
//! fit the machine, but rejects explicit ones that do not fit.

use highwater_meta::config::node::DEFAULTS_TOML;

const INTRODUCTION: &str = "\
# Every key is commented out, so this file changes nothing until you remove the # in front of a key.
#
";

/// The template. Table headers stay active, so that an uncommented key belongs to the right table.
#[must_use]
pub fn render() -> String {
    let mut text = INTRODUCTION.to_owned();
    for line in DEFAULTS_TOML.lines() {
        let is_setting = !line.is_empty() && !line.starts_with(['#', '[']);
        text.extend([if is_setting { "#" } else { "" }, line, "\n"]);
    }
    text
}

#[cfg(test)]
mod tests {
    use highwater_meta::config::{ConfigFile, NodeConfig};

    use super::*;

    #[test]
    fn the_unchanged_template_is_equivalent_to_no_file() {
        let file = ConfigFile::decode("template.toml".into(), render().as_bytes()).expect("text");
        let load = |file| format!("{:?}", NodeConfig::load(file, [], &[]).expect("valid"));
        assert_eq!(load(Some(&file)), load(None));
    }

    #[test]
    fn uncommenting_every_key_gives_the_defaults() {
        let template = render();
        let lines = template.lines().map(|line| match line.starts_with("# ") {
            true => line,
            false => line.trim_start_matches('#'),
        });
        let parse = |text: &str| text.parse::<toml::Table>().expect("TOML");
        assert_eq!(
            parse(&lines.collect::<Vec<_>>().join("\n")),
            parse(DEFAULTS_TOML)
        );
    }
}
