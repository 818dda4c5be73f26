//! Feeds every decoder of the bucket, for the fuzzer and for seeded tests.

use highwater_base::crc::crc32c;

use crate::catalog::Catalog;
use crate::chain::Version;
use crate::checkpoint::Checkpoint;
use crate::checkpointer::messages::Envelope;
use crate::format::{CHUNK, Extent, FOOTER, seal, seal_as, unseal};
use crate::head::Head;
use crate::object::{Aborted, Chunk, Node};
use crate::owner::Tenure;

/// Decodes `content` as each structure, with right checksums around it. Returns whether any accepts it.
pub fn decode_all(content: &[u8]) -> bool {
    let mut sealed = [&seal_as(2, &())[..4], content].concat();
    sealed.extend(crc32c(&sealed).to_le_bytes());
    let sequence = unseal::<u64>(&sealed).unwrap_or(0);
    let _ = Version::<Catalog>::decode(&sealed, sequence);
    let _ = Version::<Tenure>::decode(&sealed, sequence);
    let head = Version::<Head>::decode(&sealed, sequence);
    let mut is_accepted = head.map(|it| it.body.as_of(i64::MIN)).is_ok();
    is_accepted |= Version::<Checkpoint>::decode(&sealed, sequence).is_ok();
    let _ = Envelope::decode(content);
    let chunk = [content, &seal(&Vec::<Aborted>::new())].concat();
    for (level, bytes, batch_bytes) in [
        (CHUNK, &chunk, content.len()),
        (CHUNK, &sealed, 0),
        (FOOTER, &sealed, 0),
        (9, &sealed, 0),
    ] {
        let extent = Extent {
            len: bytes.len() as u32,
            crc: crc32c(bytes),
            level,
            to: 1,
            batch_bytes: batch_bytes as u64,
            ..Extent::default()
        };
        let _ = Chunk::of_object(&extent, bytes);
        let node = Node::decode(&extent, bytes.clone());
        if let Ok(Node::Chunk(it)) = &node {
            assert!(it.slice(0..1, 0).1 > 0, "a reader advances");
        }
        is_accepted |= node.is_ok();
    }
    is_accepted
}
