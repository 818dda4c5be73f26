//! Reading as a member of a group.
//!
//! A record counts as done when it is printed or left out by a filter: only that is committed, also where
//! the command ends in the middle of a batch.

use highwater_client::ClientError;
use highwater_client::calls::OffsetSpec;
use highwater_client::consumer::Fetched;
use highwater_client::driver::on_tokio::{Client, GroupConsumer};
use highwater_client::driver::{GroupConsumerSettings, GroupProtocol};
use highwater_client::group::{Assignor, TopicPartition};

use super::arguments::{AssignorName, ConsumeArguments};
use super::{Polled, Reader};
use crate::CommandError;
use crate::interrupt::LOOK_EVERY;
use crate::names::Names;
use crate::position::Position;
use crate::settings::Settings;

pub(super) struct Member {
    consumer: GroupConsumer,
    exit_at_end: bool,
}

fn assignor_of(name: &AssignorName) -> Assignor {
    match name {
        AssignorName::Range => Assignor::Range,
        AssignorName::RoundRobin => Assignor::RoundRobin,
        AssignorName::CooperativeSticky => Assignor::CooperativeSticky,
    }
}

impl Member {
    pub async fn join(
        client: &Client,
        arguments: &ConsumeArguments,
        settings: Settings,
        span: (Position, Option<Position>),
    ) -> Result<Member, CommandError> {
        let start = match (span, arguments.partitions.is_empty()) {
            ((Position::AfterFirst(0), None), true) => OffsetSpec::Beginning,
            ((Position::Last(0), None), true) => OffsetSpec::End,
            _ => {
                return Err(CommandError::Usage(
                    "a group member reads its assigned partitions from the committed offsets; \
                     `highwater group reset-offsets` changes those"
                        .to_string(),
                ));
            }
        };
        let (membership, mut group) = (&arguments.membership, settings.group);
        if !membership.assignor.is_empty() {
            group.assignors = membership.assignor.iter().map(assignor_of).collect();
        }
        let mut protocol = membership
            .group_protocol
            .clone()
            .unwrap_or(settings.protocol);
        if let GroupProtocol::Consumer { assignor } = &mut protocol {
            *assignor = settings.remote_assignor;
            if !membership.assignor.is_empty() {
                let why = "--assignor is for the classic protocol; \
                           set -X group.remote.assignor=uniform or range";
                return Err(CommandError::Usage(why.to_owned()));
            }
        }
        let mut member = GroupConsumerSettings::new(&group.group);
        member.group = group;
        member.protocol = protocol;
        member.consumer = settings.consumer;
        member.start = start;
        member.commit_interval_ms = settings.commit_interval_ms;

        let topics = Names::parse(&arguments.topics, arguments.syntax)?
            .topics(client)
            .await?;
        Ok(Member {
            consumer: GroupConsumer::subscribe(client, member, &topics),
            exit_at_end: arguments.range.exit_at_end,
        })
    }

    /// Commits and leaves, so that the others need not wait for a session timeout.
    pub async fn leave(self) -> Result<(), ClientError> {
        self.consumer.close().await
    }
}

impl Reader for Member {
    async fn poll(&mut self) -> Result<Polled, CommandError> {
        Ok(match self.consumer.poll(LOOK_EVERY).await? {
            Some(fetched) => Polled::Records(fetched),
            None if self.exit_at_end && self.consumer.reached_end() => Polled::End,
            None => Polled::Nothing,
        })
    }

    fn give_back(&self, fetched: &Fetched, done: usize) {
        if let Some(next) = fetched.records.get(done) {
            let at = TopicPartition::new(&fetched.topic, fetched.partition);
            self.consumer.seek(&at, next.offset);
        }
    }

    fn trouble(&self) -> Option<ClientError> {
        self.consumer.trouble()
    }

    fn lag(&self) -> u64 {
        self.consumer.lag()
    }
}
