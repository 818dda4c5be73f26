//! What it means that no record has come for a while, and whether the command ends.

use std::time::Duration;

use highwater_base::mutants::mutant;
use highwater_client::ClientError;
use highwater_client::driver::on_tokio::Client;

use super::{ConsumeArguments, Reader};
use crate::CommandError;
use crate::position::Position;

/// A cluster that takes longer for a question about metadata counts as down.
const QUESTION_MS: u64 = 3_000;

fn has_end(arguments: &ConsumeArguments) -> bool {
    arguments.range.span().to.is_some() || arguments.range.exit_at_end
}

/// Fails unless the silence means that there is nothing to read.
fn check_timeout(reader: &impl Reader, arguments: &ConsumeArguments) -> Result<(), CommandError> {
    let is_cut_short = match arguments.range.span().to {
        // This end was in the log when the command started. Any other may never come.
        Some(Position::Last(_)) => true,
        Some(_) => reader.lag() > 0,
        None => arguments.range.exit_at_end && reader.lag() > 0,
    };
    if is_cut_short {
        return Err(CommandError::Failed(
            "--timeout has passed before the end of the range, so the output is incomplete; raise it, \
             or look for a hanging broker"
                .to_owned(),
        ));
    }
    Ok(())
}

/// Fails if a topic has been deleted before the end of its range, because that end would never come.
pub(super) async fn check_topics(
    client: &Client,
    reader: &impl Reader,
    arguments: &ConsumeArguments,
) -> Result<(), CommandError> {
    let topics = reader.topics();
    if !has_end(arguments) || topics.is_empty() || mutant("U68") {
        return Ok(());
    }

    match client.require_topics(&topics).await {
        Err(ClientError::UnknownTopic { topic }) => Err(CommandError::Failed(format!(
            "topic {topic:?} was deleted while it was read, so the output may be incomplete"
        ))),
        other => Ok(other?),
    }
}

/// Fails unless the cluster responds at once. Longer questions would hold up the timeout and Ctrl-C.
async fn require_response(client: &Client, reader: &impl Reader) -> Result<(), ClientError> {
    let question = client.refresh(Some(reader.topics()));
    let response = tokio::time::timeout(Duration::from_millis(QUESTION_MS), question).await;
    response.unwrap_or(Err(ClientError::Timeout {
        what: "Metadata",
        timeout_ms: QUESTION_MS,
    }))
}

/// Handles a silence as long as the timeout, or else as the wait for open transactions. Returns whether the
/// command ends without another poll.
pub(super) async fn ends_after_wait(
    client: &Client,
    reader: &mut impl Reader,
    arguments: &ConsumeArguments,
) -> Result<bool, CommandError> {
    // With a broker that is down, nobody knows whether nothing is there.
    let mut responds = Ok(());
    if arguments.range.timeout.is_some() || has_end(arguments) {
        responds = require_response(client, reader).await;
    }
    if responds.is_ok() {
        check_topics(client, reader, arguments).await?;
    }
    let passed = match reader.trouble().or(responds.err()) {
        Some(trouble) => Err(trouble),
        None => reader.pass_open_transactions().await,
    };

    // Without a timeout, the reader waits for a broker that is down, and says so.
    if arguments.range.timeout.is_none() || passed? {
        return Ok(false);
    }
    check_timeout(reader, arguments)?;
    reader.report_left_out().await?;
    Ok(true)
}
