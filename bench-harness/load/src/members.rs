//! Consumers that divide the topic as a group: one for the hot ones, and one for the cold ones.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use highwater_client::calls::{Acknowledge, DeleteGroup, OffsetSpec};
use highwater_client::driver::on_monoio::{Client, GroupConsumer, ShareConsumer};
use highwater_client::driver::{GroupConsumerSettings, GroupProtocol, ShareSettings};
use highwater_client::{ClientError, FetchedRecord};

use crate::clock::now_ns;
use crate::consumers::{LOOK_EVERY, QUIET_NS};
use crate::payload::due_of;
use crate::plan::{GroupKind, share_of};
use crate::recorder::SeriesKind;
use crate::worker::{self, Common, Tasks, Worker, in_words};

const JOIN_NS_MAX: u64 = 60_000_000_000;

enum Consumer {
    Group(Box<GroupConsumer>),
    Share(ShareConsumer),
}

pub struct Member {
    client: Client,
    group: String,
    consumer: Consumer,
    series: SeriesKind,
}

/// This thread's members, once their groups are stable.
pub async fn join(worker: &Worker) -> Result<Vec<Member>, String> {
    let plan = &worker.plan;
    let mut members = Vec::new();
    let Some(kind) = plan.group else {
        return Ok(members);
    };
    for (series, count) in [
        (SeriesKind::EndToEnd, plan.hot_consumers),
        (SeriesKind::Fetch, plan.cold_consumers),
    ] {
        for _ in 0..share_of(count, worker.thread, plan.threads) {
            let client = worker::connect(plan).await?;
            let group = format!("highwater-bench-{:x}-{}", worker.mark, series.name());
            let start = if series == SeriesKind::Fetch {
                OffsetSpec::Beginning
            } else {
                OffsetSpec::End
            };
            let consumer = subscribe(
                &client,
                &group,
                kind,
                std::slice::from_ref(&plan.topic),
                start,
            )
            .await
            .map_err(in_words)?;
            members.push(Member {
                client,
                group,
                consumer,
                series,
            });
        }
    }
    let deadline_ns = now_ns() + JOIN_NS_MAX;
    for member in &members {
        while !member.is_ready().await.map_err(in_words)? {
            if now_ns() > deadline_ns {
                return Err(format!(
                    "the group {} is not stable after a minute",
                    member.group
                ));
            }
            // A member rebalances, and reports errors, only while it is polled.
            for it in members
                .iter()
                .filter(|it| !matches!(&it.consumer, Consumer::Share(it) if it.is_assigned()))
            {
                it.take(|_| ()).await.map_err(in_words)?;
            }
        }
    }
    Ok(members)
}

async fn subscribe(
    client: &Client,
    group: &str,
    kind: GroupKind,
    topics: &[String],
    start: OffsetSpec,
) -> Result<Consumer, ClientError> {
    let protocol = match kind {
        GroupKind::Classic => GroupProtocol::Classic,
        GroupKind::Consumer => GroupProtocol::Consumer { assignor: None },
        GroupKind::Share => {
            client.create_share_group(group, topics, start).await?;
            return Ok(Consumer::Share(ShareConsumer::subscribe(
                client,
                ShareSettings::new(group),
                topics,
            )));
        }
    };
    let mut settings = GroupConsumerSettings::new(group);
    settings.protocol = protocol;
    settings.start = start;
    let member = GroupConsumer::subscribe(client, settings, topics);
    Ok(Consumer::Group(Box::new(member)))
}

impl Member {
    async fn is_ready(&self) -> Result<bool, ClientError> {
        Ok(match &self.consumer {
            Consumer::Share(it) => it.is_assigned(),
            Consumer::Group(_) => self.client.describe_group(&self.group).await?.state == "Stable",
        })
    }

    /// Polls once. A cold member then waits for its commit.
    async fn take(&self, mut visit: impl FnMut(&FetchedRecord)) -> Result<(), ClientError> {
        let commits = self.series == SeriesKind::Fetch;
        match &self.consumer {
            Consumer::Group(it) => {
                if let Some(fetched) = it.poll(LOOK_EVERY).await? {
                    fetched.records.iter().for_each(visit);
                    if commits {
                        it.commit().await?;
                    }
                }
            }
            Consumer::Share(it) => {
                for shared in it.poll(LOOK_EVERY).await? {
                    visit(&shared.record);
                    it.acknowledge(&shared, Acknowledge::Accept);
                }
                if commits {
                    it.commit().await?;
                }
            }
        }
        Ok(())
    }

    pub async fn run(self, tasks: Tasks, common: Arc<Common>) {
        let recorder = tasks.recorders.of(self.series);
        let is_hot = self.series == SeriesKind::EndToEnd;
        let end_ns = if is_hot {
            tasks.times.drained_ns
        } else {
            tasks.times.end_ns()
        };
        let mut last_ns = now_ns();
        while now_ns() < end_ns && (!is_hot || now_ns() < last_ns + QUIET_NS) {
            let mut records = 0;
            let mut bytes = 0;
            let visit = |it: &FetchedRecord| {
                let value = it.value.as_deref().unwrap_or_default();
                records += 1;
                bytes += value.len() as u64;
                if is_hot && let Some(due_ns) = due_of(value, tasks.mark) {
                    recorder
                        .borrow_mut()
                        .succeeded(due_ns, now_ns(), value.len() as u64);
                }
            };
            let taken = self.take(visit).await;
            let now = now_ns();
            let mut recorder = recorder.borrow_mut();
            match taken {
                Err(error) => recorder.failed(now, 1, &error.to_string()),
                Ok(()) if !is_hot && records > 0 => {
                    recorder.counted(now, records, bytes);
                    recorder.took(last_ns, now);
                }
                Ok(()) => {}
            }
            if records > 0 || is_hot && common.producing.load(Ordering::SeqCst) > 0 {
                last_ns = now;
            }
        }
        // The measurement is over, and only the last member's deletion succeeds.
        let _ = match self.consumer {
            Consumer::Group(it) => it.close().await,
            Consumer::Share(it) => it.close().await,
        };
        let _ = self
            .client
            .call_coordinator(
                &self.group,
                &DeleteGroup {
                    group: self.group.clone(),
                },
            )
            .await;
    }
}
