//! Reading as a member of a group.
//!
//! A record counts as done when it is printed, or left out with `--discard-filtered`: only that is
//! committed, also where the command ends in the middle of a batch.

use highwater_base::mutants::mutant;
use highwater_client::calls::OffsetSpec;
use highwater_client::consumer::Fetched;
use highwater_client::driver::on_tokio::{Client, GroupConsumer};
use highwater_client::driver::{GroupConsumerSettings, GroupProtocol};
use highwater_client::group::{Assignor, TopicPartition};
use highwater_client::{ClientError, Isolation};

use super::arguments::{AssignorName, ConsumeArguments};
use super::{Polled, Reader};
use crate::CommandError;
use crate::interrupt::LOOK_EVERY;
use crate::names::Names;
use crate::open_transactions::{Withheld, withheld};
use crate::output::warn;
use crate::position::Position;
use crate::settings::Settings;

pub(super) struct Member {
    client: Client,
    consumer: GroupConsumer,
    topics: Vec<String>,
    exit_at_end: bool,
    isolation: Isolation,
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
            client: client.clone(),
            isolation: member.consumer.isolation,
            consumer: GroupConsumer::subscribe(client, member, &topics),
            topics,
            exit_at_end: arguments.range.exit_at_end,
        })
    }

    /// Commits and leaves, so that the others need not wait for a session timeout.
    ///
    /// If the output `is_cut_off`, its reader may have dropped any of the last records. The member then
    /// commits nothing new.
    pub async fn leave(self, is_cut_off: bool) -> Result<(), ClientError> {
        if is_cut_off && !mutant("U64") {
            self.consumer.rewind().await?;
        }
        self.consumer.close().await
    }
}

impl Reader for Member {
    async fn poll(&mut self) -> Result<Polled, CommandError> {
        let polled = self.consumer.poll(LOOK_EVERY).await;
        while let Some(reset) = self.consumer.take_reset() {
            warn(&reset.to_string());
        }

        Ok(match polled? {
            Some(fetched) => Polled::Records(fetched),
            None if self.exit_at_end && self.consumer.reached_end() => Polled::End,
            None => Polled::Nothing,
        })
    }

    fn give_back(&mut self, fetched: &Fetched, done: usize) {
        if let Some(next) = fetched.records.get(done) {
            let at = TopicPartition::new(&fetched.topic, fetched.partition);
            self.consumer.seek(&at, next.offset);
        }
    }

    /// A reader that is stuck for `max.poll.interval.ms` leaves the partitions to other members.
    async fn attend(&mut self, has_moved: bool) {
        if has_moved {
            self.consumer.show_progress();
        }
    }

    /// The next run gets those records, so the command does not fail.
    async fn report_left_out(&self) -> Result<(), CommandError> {
        if self.isolation == Isolation::ReadUncommitted {
            return Ok(());
        }
        let positions = self.consumer.positions().into_iter();
        let unread = positions.map(|(at, position)| (at, position..i64::MAX));
        let found = withheld(&self.client, unread.collect()).await?;
        found.iter().for_each(Withheld::warn);
        Ok(())
    }

    fn topics(&self) -> Vec<String> {
        self.topics.clone()
    }

    fn trouble(&self) -> Option<ClientError> {
        self.consumer.trouble()
    }

    fn lag(&self) -> u64 {
        self.consumer.lag()
    }
}
