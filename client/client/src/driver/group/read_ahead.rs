//! For a caller that takes records before it has processed the earlier ones.

use std::time::Duration;

use super::{GroupConsumer, Rebalance};
use crate::ClientError;
use crate::consumer::Position;
use crate::driver::Runtime;
use crate::group::TopicPartition;

impl<R: Runtime> GroupConsumer<R> {
    /// Positions and commits stop at the record that `first_unfinished` returns for a partition.
    pub(crate) fn hold_back_with(
        &mut self,
        first_unfinished: impl Fn(&TopicPartition) -> Option<Position> + 'static,
    ) {
        self.first_unfinished = Box::new(first_unfinished);
    }

    /// Does all that a poll does for the group, and takes no records.
    pub(crate) async fn attend(
        &self,
        mut on_rebalance: impl AsyncFnMut(Rebalance),
    ) -> Result<(), ClientError> {
        self.check_in()?;
        while self.follow_change(&mut on_rebalance).await {
            self.check_in()?;
        }
        self.commit_when_due();
        Ok(())
    }

    /// How long the records that it has got may still be processed. `None` if other members may have them.
    pub(crate) fn reading_time_left(&self) -> Option<Duration> {
        let now_ns = self.shared.client.now().monotonic_ns;
        self.may_read_until_ns()
            .checked_sub(now_ns)
            .map(Duration::from_nanos)
    }

    pub(crate) fn not_member(&self) -> ClientError {
        ClientError::NotMember {
            group: self.shared.settings.group.group.clone(),
        }
    }

    pub(crate) fn commits_by_itself(&self) -> bool {
        self.shared.settings.commit_interval_ms.is_some()
    }
}
