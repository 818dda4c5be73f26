//! InspectRestore (private): what in this cluster would stop a restore. It changes nothing.

use highwater_meta::config::shared::former::omitted_settings;
use highwater_wire::inspect_restore::{
    ExistingTopic, InspectRestoreRequest, InspectRestoreResponse, OmittedSetting,
};
use highwater_wire::{Array, EncodeError};

use super::{Context, Encoded, Handled, Owners};
use crate::base::message::QueryResult;
use crate::base::request::{Arrived, Request};
use crate::core::Core;
use crate::owners::metadata::screening::check_operator;
use crate::parts::long_responses::names::Names;
use crate::parts::long_responses::{Rows, Slice};

const SLICE_NAMES: usize = 256;
/// The format that this cluster writes to its bucket.
const BUCKET_FORMAT: i8 = 2;
/// The memory of a name beside its text.
const NAME_BYTES: usize = 64;

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let names = arrived.decode(InspectRestoreRequest::parse)?.topics;

    let request = arrived.request;
    if let Err(error) = check_operator(cx.core.access(&request), "the cluster by a restore") {
        let response = InspectRestoreResponse {
            error_code: error.code.code(),
            error_message: Some(&error.message),
            ..Default::default()
        };
        cx.core.respond(&request, cx.out, |_, bytes| {
            response.encode(request.version, bytes)
        });
        return Ok(());
    }

    let bytes = names.iter().map(|name| NAME_BYTES + 2 * name.len()).sum();
    let rows = Box::new(ExistingTopics {
        names: Names::sorted(names),
        deleted: Vec::new(),
    });
    cx.long_responses.begin(cx.core, request, rows, bytes);
    Ok(())
}

struct ExistingTopics {
    names: Names,
    deleted: Vec<String>,
}

impl Rows for ExistingTopics {
    fn encode_slice(
        &mut self,
        core: &Core,
        request: &Request,
        _: &[QueryResult],
    ) -> Result<Slice, EncodeError> {
        let mut slice = Slice::default();
        for name in self.names.take(SLICE_NAMES) {
            if let Some(topic) = core.image.topic_by_name(&name) {
                let restored = core.image.tiers.restored.get(&topic.id);
                let source = restored.map_or("", |it| &it.source);
                slice.push(
                    request,
                    &ExistingTopic {
                        name: &name,
                        source,
                    },
                )?;
            } else if core.image.was_deleted(&name) {
                self.deleted.push(name);
            }
        }
        Ok(slice)
    }

    fn is_empty(&self) -> bool {
        self.names.left() == 0
    }

    fn encode_blank(
        &self,
        core: &Core,
        request: &Request,
        count: usize,
        bytes: &mut Vec<u8>,
    ) -> Encoded {
        let image = &core.image;
        let existing = vec![ExistingTopic::default(); count];
        let deleted = Vec::from_iter(self.deleted.iter().map(String::as_str));
        let obstacle = image.check_can_take_over().err();
        let nodes = Vec::from_iter(image.cluster.nodes().map(|it| it.incarnation.node.0));

        let omitted = omitted_settings(&core.node.config, image);
        let omitted: Vec<_> = omitted
            .iter()
            .map(|(name, value)| OmittedSetting { name, value })
            .collect();

        let response = InspectRestoreResponse {
            obstacle: obstacle.as_ref().map(|it| &it.message[..]),
            bucket_format: BUCKET_FORMAT,
            delete_retention_ms: core.image.shared().bucket_undo_hours() as i64 * 3_600_000,
            nodes: Array::from(&nodes),
            existing_topics: Array::from(&existing),
            deleted_topics: Array::from(&deleted),
            reports_omissions: true,
            omitted_settings: Array::from(&omitted),
            ..Default::default()
        };
        response.encode(request.version, bytes)
    }
}
