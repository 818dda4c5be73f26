//! Reads a workload file in TOML. docs/bench.md describes its keys.

mod clients;
mod expectations;

use std::path::{Path, PathBuf};

use highwater_client::{Config, Role};

use super::field::{Field, Table};
use super::{DRAIN_S, Fill, Ownership, PARTITIONS_MAX, Phase, TOPICS_MAX, Topics, Workload};
use crate::payload::Payload;

const WARM_UP_S: f64 = 2.0;
/// It leaves room for the prefix of a temporary topic, and keeps tables readable.
const NAME_CHARS_MAX: usize = 64;

/// The state while a file is read. Later entries refer to earlier ones.
struct Reader<'a> {
    workload: Workload,
    /// By entry of the workload's topics: whether producers may write to it.
    writable: Vec<bool>,
    /// Where relative paths begin. `None` forbids other files.
    directory: Option<&'a Path>,
}

/// `admin` has the address and the credentials. An error begins with its line, where it has one.
pub fn parse(text: &str, directory: Option<&Path>, admin: &Config) -> Result<Workload, String> {
    let root = Field::of_toml(text)?;
    let file = root.table("title warm_up duration drain phase topic producer consumer expect")?;
    let title = file.read("title", Field::text)?;
    let workload = Workload {
        title: title.unwrap_or("workload").to_owned(),
        admin: admin.clone(),
        warm_up_s: file.read("warm_up", Field::seconds)?.unwrap_or(WARM_UP_S),
        phases: phases(&file)?,
        drain_s: file.read("drain", Field::seconds)?.unwrap_or(DRAIN_S),
        topics: Vec::new(),
        producers: Vec::new(),
        consumers: Vec::new(),
        expectations: Vec::new(),
    };

    let mut reader = Reader {
        workload,
        writable: Vec::new(),
        directory,
    };
    for field in file.require("topic")?.list() {
        reader.add_topics(field)?;
    }
    for field in file.list("producer") {
        reader.add_producers(field)?;
    }
    for field in file.list("consumer") {
        reader.add_consumers(field)?;
    }
    for field in file.list("expect") {
        reader.add_expectations(field)?;
    }
    reader.finish()
}

fn phases(file: &Table<'_>) -> Result<Vec<Phase>, String> {
    let seconds = |table: &Table<'_>| {
        let field = table.require("duration")?;
        let seconds = field.seconds()?;
        (seconds >= 0.001)
            .then_some(seconds)
            .ok_or_else(|| field.wrong("write at least \"1ms\""))
    };
    if file.list("phase").is_empty() {
        let name = "all".to_owned();
        return seconds(file).map(|seconds| vec![Phase { name, seconds }]);
    }
    file.forbid("duration", "each phase has its own")?;

    let mut phases: Vec<Phase> = Vec::new();
    for field in file.list("phase") {
        let table = field.table("name duration")?;
        let taken: Vec<&str> = phases.iter().map(|it| it.name.as_str()).collect();
        let name = new_name(table.require("name")?, &taken)?;
        phases.push(Phase {
            name,
            seconds: seconds(&table)?,
        });
    }
    Ok(phases)
}

/// The name of a phase or a series.
fn new_name(field: &Field, taken: &[&str]) -> Result<String, String> {
    let name = field.text()?;
    if !(1..=NAME_CHARS_MAX).contains(&name.chars().count()) || name.contains(char::is_control) {
        return Err(field.wrong(format!("write 1 to {NAME_CHARS_MAX} printable characters")));
    }
    if taken.contains(&name) {
        return Err(field.wrong("choose a name that no earlier entry has"));
    }
    Ok(name.to_owned())
}

impl Reader<'_> {
    fn add_topics(&mut self, field: &Field) -> Result<(), String> {
        let table = field
            .table("name count partitions replication_factor config fill existing writable")?;
        let is_existing = table.read("existing", Field::truth)? == Some(true);
        let name = self.topic_name(table.require("name")?, is_existing)?;

        let mut topics = Topics::temporary(name, 1);
        let mut is_writable = true;
        if is_existing {
            let own_keys = "count partitions replication_factor config";
            table.forbid(own_keys, "an existing topic stays as it is")?;
            topics.ownership = Ownership::Existing;
            is_writable = table.read("writable", Field::truth)? == Some(true);
        } else {
            table.forbid("writable", "it is only for a topic with existing = true")?;
        }
        if !is_writable {
            table.forbid("fill", "the topic lacks writable = true")?;
        }

        let count = |key, max| table.read(key, |it| it.count(1..=max));
        topics.count = count("count", TOPICS_MAX)?.unwrap_or(1);
        topics.partitions = count("partitions", PARTITIONS_MAX)?.unwrap_or(1) as i32;
        topics.replication_factor = count("replication_factor", 100)?.map_or(-1, |it| it as i16);
        topics.configs = table.read("config", Field::pairs)?.unwrap_or_default();
        topics.fill = table.read("fill", |it| self.fill(it))?;

        self.workload.topics.push(topics);
        self.writable.push(is_writable);
        Ok(())
    }

    fn fill(&self, field: &Field) -> Result<Fill, String> {
        let (mut bytes, mut payload) = (field, Payload::default());
        let mut settings = self.workload.admin.producer.clone();
        if field.is_table() {
            let table = field.table("bytes size payload settings")?;
            (bytes, payload) = (table.require("bytes")?, self.payload(&table)?);
            settings = self.config(&table, Role::Producer)?.producer;
        }
        Ok(Fill {
            bytes: bytes.bytes(1..=1 << 50)?,
            adds_to_existing: true,
            payload,
            settings,
        })
    }

    fn topic_name<'a>(&self, field: &'a Field, is_existing: bool) -> Result<&'a str, String> {
        let name = field.text()?;
        let chars_max = if is_existing { 249 } else { NAME_CHARS_MAX };
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
        if !(1..=chars_max).contains(&name.len()) || !name.chars().all(is_allowed) {
            return Err(field.wrong(format!(
                "write 1 to {chars_max} letters, digits, dots, hyphens or underscores"
            )));
        }
        if self.workload.topics.iter().any(|it| it.name == name) {
            return Err(field.wrong("choose a name that no earlier topic has"));
        }
        Ok(name)
    }

    /// The entry that a producer or a consumer names. It need not name the only one.
    fn topics_of(&self, table: &Table<'_>) -> Result<usize, String> {
        let topics = &self.workload.topics;
        if topics.len() == 1 && table.get("topic").is_none() {
            return Ok(0);
        }
        let names: Vec<&str> = topics.iter().map(|it| it.name.as_str()).collect();
        table.require("topic")?.one_of(&names)
    }

    fn phase_names(&self) -> Vec<&str> {
        let phases = self.workload.phases.iter();
        phases.map(|it| it.name.as_str()).collect()
    }

    /// Only the first series of each kind may go without a name.
    fn series_name(&self, table: &Table<'_>, default: &str) -> Result<String, String> {
        let taken = self.workload.series_names();
        if table.get("name").is_none() && !taken.contains(&default) {
            return Ok(default.to_owned());
        }
        new_name(table.require("name")?, &taken)
    }

    /// The path of a file that the workload file names.
    fn path(&self, field: &Field, path: &Path) -> Result<PathBuf, String> {
        let directory = self.directory;
        let directory = directory.ok_or_else(|| field.wrong("no other file may be read here"))?;
        let path = highwater_client::file::expand_home(path).map_err(|why| field.wrong(why))?;
        Ok(directory.join(path))
    }

    fn finish(self) -> Result<Workload, String> {
        let workload = self.workload;
        if workload.series_names().is_empty() {
            return Err("the file has no load; add a [[producer]] or a [[consumer]]".to_owned());
        }
        workload.check_size()?;
        Ok(workload)
    }
}
