//! Checks that no omission in the new nodes' configurations opens what the former cluster had closed, or
//! keeps less than it did.

use highwater_base::mutants::mutant;
use highwater_client::driver::Runtime;

use crate::calls::InspectRestore;
use crate::checks::{Checked, Context};

impl Checked {
    /// Asks every node, because the least protected one decides who gets the records.
    pub(crate) async fn check_omissions<R: Runtime>(&mut self, cx: &Context<'_, R>) {
        let Checked {
            report,
            source,
            destination,
            ..
        } = self;
        let Some(former) = source.metadata.former_settings().filter(|_| !mutant("O83")) else {
            return;
        };
        let evidence = if source.metadata.recorded_settings.is_some() {
            "which the former cluster had"
        } else {
            "although the former cluster had users or ACLs"
        };

        let inspect = async |(name, target)| {
            (
                name,
                cx.client.call(target, &InspectRestore(Vec::new())).await,
            )
        };
        let responses =
            futures_util::future::join_all(destination.targets().into_iter().map(inspect));
        for (node, response) in responses.await {
            let problem = match response.map(|inspected| inspected.omitted) {
                Err(error) => {
                    format!("cannot be shown to have the former cluster's settings: {error}")
                }
                Ok(None) => {
                    "runs an earlier release, which does not report its settings; upgrade it".into()
                }
                Ok(Some(omitted)) => {
                    let lacking = former.lacking(&omitted, &source.catalog.settings);
                    if lacking.is_empty() {
                        continue;
                    }
                    format!(
                        "omits {}, {evidence}. The defaults would admit more clients or keep less data. \
                         Restart it with these settings, or with other values that you set explicitly",
                        lacking.join(", ")
                    )
                }
            };
            report.problems.push(format!("{node} {problem}"));
        }
    }
}
