//! Deletes the objects that no longer count. Every function here can be interrupted and repeated.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use highwater_base::mutants::mutant;

use crate::bucket::{Bucket, Operation, TierError};
use crate::format::{Extent, FOOTER, Name, Prefix};
use crate::head::Head;
use crate::object::Node;

/// One sweep returns at most this many objects, and leaves the rest to the next one.
const ORPHANS_MAX: usize = 4096;
const PAGES_AT_ONCE: usize = 16;

/// Deletes a page of garbage, after the objects that it leads to.
pub async fn delete_page(
    bucket: &dyn Bucket,
    prefix: Prefix,
    page: Extent,
) -> Result<(), TierError> {
    match Node::load(bucket, prefix, page).await {
        Ok(node) => {
            let (pages, objects): (Vec<Extent>, _) =
                node.children().iter().partition(|it| it.level > FOOTER);
            for inner in pages {
                Box::pin(delete_page(bucket, prefix, inner)).await?;
            }
            bucket
                .delete(objects.iter().map(|it| prefix.key(it.name)).collect())
                .await?;
        }
        // It was deleted before, or a later sweep finds its objects.
        Err(error) if error.is_loss() => {}
        Err(error) => return Err(error),
    }
    bucket.delete(vec![prefix.key(page.name)]).await
}

/// The objects of a partition to which `head` does not lead.
pub async fn unreferenced(
    bucket: &dyn Bucket,
    prefix: Prefix,
    head: &Head,
) -> Result<BTreeSet<Name>, TierError> {
    let listed = bucket.list(&prefix.objects()).await?;
    let mut names = BTreeSet::from_iter(listed.into_iter().filter_map(|it| Name::parse(&it)));

    let is_garbage = |root: &Extent| head.garbage.iter().any(|it| it.page == *root);
    let mut open = Vec::from_iter(head.roots().map(|root| (*root, is_garbage(root))));
    while !open.is_empty() {
        let mut loads = Vec::new();
        while loads.len() < PAGES_AT_ONCE
            && let Some((extent, is_garbage)) = open.pop()
        {
            names.remove(&extent.name);
            if extent.level > FOOTER {
                loads.push(async move { (Node::load(bucket, prefix, extent).await, is_garbage) });
            }
        }

        for (page, is_garbage) in join_all(loads).await {
            match page {
                Err(error) if is_garbage && error.is_loss() => {}
                page => open.extend(page?.children().iter().map(|child| (*child, is_garbage))),
            }
        }
    }
    Ok(names)
}

/// Finds what earlier writers have uploaded and not committed. No later head can name it.
pub async fn sweep(
    bucket: &dyn Bucket,
    prefix: Prefix,
    head: &Head,
) -> Result<Vec<Name>, TierError> {
    let names = unreferenced(bucket, prefix, head).await?.into_iter();
    let stale = names.filter(|it| it.takeover < head.takeover || mutant("O07"));
    tidy(bucket, prefix).await?;
    Ok(stale.take(ORPHANS_MAX).collect())
}

/// Deletes everything of a partition.
pub async fn purge(bucket: &dyn Bucket, prefix: Prefix) -> Result<(), TierError> {
    let names = bucket.list(&prefix.to_string()).await?;
    let keys = names.iter().map(|name| format!("{prefix}/{name}"));
    bucket.delete(keys.collect()).await?;
    tidy(bucket, prefix).await
}

async fn tidy(bucket: &dyn Bucket, prefix: Prefix) -> Result<(), TierError> {
    bucket
        .request(prefix.to_string(), Operation::Tidy)
        .await
        .map(drop)
}
