//! What the queues of a share group need from its membership.

use highwater_base::Now;

use super::ConsumerGroup;

impl ConsumerGroup {
    /// The topics that members name, some of them several times.
    pub fn named_topics(&self) -> impl Iterator<Item = &str> {
        let topics = self.subscriptions.keys().flat_map(|it| &it.topics);
        topics.map(String::as_str)
    }

    pub fn names_topic(&self, name: &str) -> bool {
        self.subscriptions.keys().any(|it| it.topics.contains(name))
    }

    /// Lets one session of a worker deliver a last attempt for so long, unless another one may. A duration
    /// of 0 returns the permit. A worker that is no member has no state here, and is always allowed.
    pub fn grant_permit(&mut self, now: Now, member: &str, session: i64, duration_ms: u64) -> bool {
        let Some(member) = self.members.get_mut(member) else {
            return true;
        };
        let (holder, until_ns) = member.permit;
        let is_granted = holder == session || now.reached(until_ns);
        if is_granted {
            member.permit = (session, now.plus_ms(duration_ms));
        }
        is_granted
    }
}
