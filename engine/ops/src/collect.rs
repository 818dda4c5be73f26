//! Queries the cores and puts their answers together.
//!
//! Every question has three seconds: a core that its disk or the scheduler holds up for a moment still
//! answers. One that takes longer makes the whole answer fail with its number: figures without one
//! of the cores would look like a node that does less.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use highwater_security::acl::ResourceType;
use tokio::sync::oneshot;

use crate::figures::slow::SlowRequest;
use crate::figures::{
    Answer, ConnectionFigures, CoreFigures, DamageFigures, OpenQuestion, PartitionFigures,
    Question, TopicFigures,
};
use crate::view::filtered;

/// How long a core may take to answer.
pub const ANSWER_WITHIN: Duration = Duration::from_secs(3);
/// Partitions a core looks at for one question.
const PARTITIONS_PER_QUESTION_MAX: usize = 1024;
/// Topics in one answer of a core.
const TOPICS_PER_QUESTION_MAX: usize = 512;
/// Connections listed per core.
pub const CONNECTIONS_LISTED_MAX: usize = 1000;

/// The way to the cores.
pub trait Cores: Send + Sync + 'static {
    /// How many there are.
    fn count(&self) -> u16;

    /// Sends a question; false when too many wait already.
    fn send(&self, core: u16, question: OpenQuestion) -> bool;

    /// Whether the caller may see a topic or a group.
    fn sees(&self, _kind: ResourceType, _name: &str) -> bool {
        true
    }
}

/// A core that did not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("core {core} did not respond within {} ms", ANSWER_WITHIN.as_millis())]
pub struct Silent {
    pub core: u16,
}

fn send(cores: &dyn Cores, core: u16, question: Question) -> Result<Waiting, Silent> {
    let (question, answer) = OpenQuestion::new(question);
    match cores.send(core, question) {
        true => Ok(Waiting { core, answer }),
        false => Err(Silent { core }),
    }
}

/// An answer that is due.
struct Waiting {
    core: u16,
    answer: oneshot::Receiver<Answer>,
}

impl Waiting {
    async fn wait(self) -> Result<Answer, Silent> {
        let silent = Silent { core: self.core };
        let answer = tokio::time::timeout(ANSWER_WITHIN, self.answer).await;
        answer.map_err(|_| silent)?.map_err(|_| silent)
    }
}

/// The answer of one core.
///
/// # Errors
/// It does not answer.
pub async fn query(cores: &dyn Cores, core: u16, question: Question) -> Result<Answer, Silent> {
    Ok(filtered(cores, send(cores, core, question)?.wait().await?))
}

/// Queries all cores at once; their answers in the order of the cores.
///
/// # Errors
/// A core that does not answer.
pub async fn query_all(cores: &dyn Cores, question: &Question) -> Result<Vec<Answer>, Silent> {
    let waiting: Vec<Waiting> = (0..cores.count())
        .map(|core| send(cores, core, question.clone()))
        .collect::<Result<_, _>>()?;
    let mut answers = Vec::new();
    for one in waiting {
        answers.push(filtered(cores, one.wait().await?));
    }
    Ok(answers)
}

/// The figures of all cores.
///
/// # Errors
/// A core that does not answer.
pub async fn core_figures(cores: &dyn Cores) -> Result<Vec<CoreFigures>, Silent> {
    let answers = query_all(cores, &Question::Core).await?;
    let figures = answers.into_iter().filter_map(|answer| match answer {
        Answer::Core(figures) => Some(*figures),
        _ => None,
    });
    Ok(figures.collect())
}

/// Topics in name order.
#[derive(Debug, Default)]
pub struct Topics {
    pub topics: BTreeMap<String, TopicFigures>,
    /// Everything beyond the requested topics, added up.
    pub rest: TopicFigures,
}

/// What becomes of topics beyond those wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Beyond {
    /// The cores are not queried for them.
    Skip,
    /// They are added up.
    AddUp,
}

/// The first `wanted` topics from `from` on.
///
/// # Errors
/// A core that does not answer.
pub async fn topics(
    cores: &dyn Cores,
    from: &str,
    wanted: usize,
    beyond: Beyond,
) -> Result<Topics, Silent> {
    let mut found = Topics::default();
    for core in 0..cores.count() {
        let mut from = Some(from.to_owned());
        let mut taken = 0;
        while let Some(next) = from.take() {
            let question = Question::Topics {
                from: next,
                topics_max: TOPICS_PER_QUESTION_MAX,
                partitions_max: PARTITIONS_PER_QUESTION_MAX,
            };
            let Answer::Topics { topics, next } = query(cores, core, question).await? else {
                break;
            };
            taken += topics.len();
            found.add(topics, wanted);
            from = next.filter(|_| beyond == Beyond::AddUp || taken < wanted);
        }
    }
    Ok(found)
}

impl Topics {
    pub(crate) fn add(&mut self, shares: Vec<TopicFigures>, wanted: usize) {
        for share in shares {
            match self.topics.get_mut(&share.name) {
                Some(topic) => topic.add(&share),
                None => {
                    self.topics.insert(share.name.clone(), share);
                }
            }
            if self.topics.len() > wanted
                && let Some((_, last)) = self.topics.pop_last()
            {
                self.rest.add(&last);
            }
        }
    }
}

/// The partitions of a topic, in order; empty when there is no such topic.
///
/// # Errors
/// A core that does not answer.
pub async fn partitions(cores: &dyn Cores, topic: &str) -> Result<Vec<PartitionFigures>, Silent> {
    let mut all = Vec::new();
    for core in 0..cores.count() {
        let mut from = Some(0);
        while let Some(next) = from.take() {
            let question = Question::Partitions {
                topic: topic.to_owned(),
                from: next,
                partitions_max: PARTITIONS_PER_QUESTION_MAX,
            };
            if let Answer::Partitions { partitions, next } = query(cores, core, question).await? {
                all.extend(partitions);
                from = next;
            }
        }
    }
    all.sort_by_key(|partition| partition.partition);
    Ok(all)
}

/// What is wrong with the partitions of each core; `listed_max` of all are listed by name.
///
/// # Errors
/// A core that does not answer.
pub async fn damage(cores: &dyn Cores, listed_max: usize) -> Result<Vec<DamageFigures>, Silent> {
    let mut all = Vec::new();
    let mut left = listed_max;
    for core in 0..cores.count() {
        let mut found = DamageFigures::default();
        let mut from = Some(String::new());
        while let Some(next) = from.take() {
            let question = Question::Damage {
                from: next,
                partitions_max: PARTITIONS_PER_QUESTION_MAX,
                listed_max: left - found.partitions.len(),
            };
            if let Answer::Damage { damage, next } = query(cores, core, question).await? {
                found.add(damage, left);
                from = next;
            }
        }
        left -= found.partitions.len();
        all.push(found);
    }
    Ok(all)
}

/// The connections of all cores, a bounded number of each.
///
/// # Errors
/// A core that does not answer.
pub async fn connections(cores: &dyn Cores) -> Result<Vec<ConnectionFigures>, Silent> {
    let question = Question::Connections {
        connections_max: CONNECTIONS_LISTED_MAX,
    };
    let answers = query_all(cores, &question).await?;
    let lists = answers.into_iter().filter_map(|answer| match answer {
        Answer::Connections(list) => Some(list),
        _ => None,
    });
    Ok(lists.flatten().collect())
}

/// The slow produce requests that the cores have kept, the slowest first.
///
/// # Errors
/// A core that does not answer.
pub async fn slow_requests(cores: &dyn Cores) -> Result<Vec<SlowRequest>, Silent> {
    let mut all = Vec::new();
    for answer in query_all(cores, &Question::SlowRequests).await? {
        if let Answer::SlowRequests(requests) = answer {
            all.extend(requests);
        }
    }
    all.sort_by_key(|request| Reverse(request.delay_ns()));
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    struct TwoCores;

    impl Cores for TwoCores {
        fn count(&self) -> u16 {
            2
        }

        fn send(&self, core: u16, question: OpenQuestion) -> bool {
            let requests = ["open", "secret"].map(|topic| SlowRequest {
                topic: topic.to_owned(),
                total_ns: core.into(),
                ..SlowRequest::default()
            });
            question.answer(Answer::SlowRequests(requests.into()));
            true
        }

        fn sees(&self, _: ResourceType, name: &str) -> bool {
            name == "open"
        }
    }

    #[tokio::test]
    async fn slow_requests_are_sorted_and_only_of_visible_topics() {
        let requests = slow_requests(&TwoCores).await.expect("both respond");
        let found = Vec::from_iter(requests.iter().map(|it| (&*it.topic, it.total_ns)));
        assert_eq!(found, [("open", 1), ("open", 0)]);
    }
}
