//! What the `cluster` commands do to a node, with the same checks, for the web console.

use highwater_client::ClientError;
use highwater_client::driver::on_tokio::Client;

use crate::CommandError;
use crate::cluster::maintenance::{self, Stop};
use crate::partition::moving::{self, Purpose};
use crate::progress::Waiting;

/// The commands of the same names. `Drain` and `Resume` return without waiting for the replicas.
#[derive(Clone, Copy, Debug)]
pub enum NodeAction {
    Maintain { allow_unreplicated: bool },
    Drain { fewer_replicas: bool },
    Resume,
}

/// # Errors
/// [`ClientError::Usage`] says why the action is not safe or possible.
pub async fn perform(client: &Client, node: i32, action: NodeAction) -> Result<(), ClientError> {
    let done = async {
        match action {
            NodeAction::Maintain { allow_unreplicated } => {
                let objections = maintenance::enter(
                    client,
                    &Stop {
                        node,
                        wait: false,
                        allow_unreplicated,
                    },
                    Waiting::silent(),
                )
                .await?;
                objections
                    .is_empty()
                    .then_some(())
                    .ok_or(CommandError::Failed(objections.join(" ")))
            }
            NodeAction::Drain { fewer_replicas } => {
                let moves =
                    crate::partition::begin_drain(client, (node, fewer_replicas), false).await?;
                if moves.is_empty() {
                    return Ok(());
                }
                moving::start(client, &moves, Purpose::Drain(node)).await
            }
            NodeAction::Resume => maintenance::leave(client, node).await,
        }
    };
    done.await.map_err(|error| match error {
        CommandError::Client(error) => error,
        other => ClientError::Usage(other.to_string()),
    })
}
