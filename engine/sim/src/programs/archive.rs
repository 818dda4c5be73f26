//! The clients of the profile `archive`. They outlive the loss of logs and of whole clusters, so after any
//! error they connect again and start over.

mod commands;
mod load;

use std::cell::RefMut;
use std::fmt::Display;
use std::ops::Range;
use std::time::Duration;

use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_sim_machines::network::Network;

pub use self::commands::Mistake;
use super::{patiently, settings};
use crate::lan::Lan;
use crate::oracle::archive::Archive;
use crate::scene::Shared;

const BACKOFF: Duration = Duration::from_millis(30);

/// A cluster or a standalone node, as its clients see it.
#[derive(Clone)]
pub struct Site {
    pub scene: Shared,
    pub machines: Range<usize>,
    /// The site has to know of all uploads before this time, whichever copy of the cluster made them.
    pub informed_ns: u64,
}

impl Site {
    pub fn oracle(&self) -> RefMut<'_, Archive> {
        RefMut::map(self.scene.borrow_mut(), |scene| {
            scene.archive.as_mut().expect("the profile has set it")
        })
    }

    async fn connect(&self) -> Client<Lan> {
        let mut addresses = Vec::from_iter(
            self.machines
                .clone()
                .map(|it| Network::address(it).to_string()),
        );
        addresses.rotate_left(Lan::unique_bits() as usize % self.machines.len());
        let mut settings = settings();
        settings.connect_timeout_ms = 100;
        settings.request_timeout_ms = 2_000;
        settings.call_timeout_ms = 2_000;
        patiently("connecting", async || {
            Client::connect(&addresses.join(","), settings.clone()).await
        })
        .await
    }

    /// Repeats an action until it succeeds. The world limits how long that may take.
    async fn insist<T, E: Display>(
        &self,
        mut action: impl AsyncFnMut(&Client<Lan>) -> Result<T, E>,
    ) -> T {
        loop {
            match action(&self.connect().await).await {
                Ok(result) => return result,
                Err(error) => self
                    .scene
                    .borrow()
                    .note(|| format!("a client of {:?} gets: {error}", self.machines)),
            }
            Lan::sleep(BACKOFF).await;
        }
    }
}
