//! The thread that reads ahead of the sender.

use std::collections::VecDeque;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};

use highwater_cli::arguments::Connect;
use highwater_cli_base::CommandError;
use highwater_cli_base::time_range::memory_bytes;
use highwater_cli_base::timeline::{Schedule, Selection, Timed, Timeline};
use highwater_client::Isolation;
use highwater_client::driver::on_tokio;

use crate::replay::ReplayArguments;

/// A chunk ends with the record that reaches this size.
const CHUNK_BYTES: usize = 64 << 10;
const CHUNKS_MAX: usize = 256;

#[derive(Default)]
pub struct Chunk {
    /// Each with the index of its topic in [`Source::topics`].
    pub records: VecDeque<(usize, Timed)>,
    /// The counts of [`Schedule`] up to here.
    pub out_of_order: u64,
    pub untimed: u64,
    /// Set in the last chunk.
    pub outcome: Option<Result<(), CommandError>>,
}

pub struct Source {
    pub chunks: Receiver<Chunk>,
    /// Names in ascending order, and their numbers of partitions.
    pub topics: Vec<(String, i32)>,
    pub cluster_id: Option<String>,
}

/// Also returns the id of the cluster.
async fn timeline(arguments: &ReplayArguments) -> Result<(Timeline, Option<String>), CommandError> {
    let mut source = arguments.source.clone();
    source.source_topic.sort();
    source.source_topic.dedup();
    let schedule = Schedule::new(arguments.timing.clone(), arguments.speed);
    if let Some(path) = &source.file {
        let input: &mut dyn std::io::Read = if path.as_os_str() == "-" {
            &mut std::io::stdin()
        } else {
            &mut std::fs::File::open(path).map_err(|error| {
                CommandError::Usage(format!("cannot read {}: {error}", path.display()))
            })?
        };
        return Ok((
            Timeline::of_file(input, &source.spool_dir, schedule).await?,
            None,
        ));
    }
    let connect = match (
        source.source_bootstrap_server,
        source.source_profile,
        source.source_command_config,
    ) {
        (None, None, None) => arguments.shared.connect.clone(),
        (bootstrap_server, profile, command_config) => Connect {
            bootstrap_server,
            profile,
            command_config,
        },
    };
    let client = connect.connect().await?;
    let selection = Selection {
        topics: source.source_topic.as_slice(),
        partitions: &source.partition,
        span: source.offset.unwrap_or_default(),
        isolation: Isolation::ReadCommitted,
    };
    Ok((
        Timeline::of_cluster(&client, selection, schedule).await?,
        client.with_metadata(|it| it.cluster_id().map(String::from)),
    ))
}

/// Also returns its size.
async fn next_chunk(timeline: &mut Timeline, topics: &[(String, i32)]) -> (Chunk, usize) {
    let mut chunk = Chunk::default();
    let mut bytes = 0;
    while bytes < CHUNK_BYTES && chunk.outcome.is_none() {
        match timeline.next().await {
            Ok(Some((topic, timed))) => {
                bytes += memory_bytes(&timed.record);
                let index = topics.partition_point(|(name, _)| **name < *topic);
                chunk.records.push_back((index, timed));
            }
            ended => chunk.outcome = Some(ended.map(drop)),
        }
    }
    chunk.out_of_order = timeline.schedule.out_of_order;
    chunk.untimed = timeline.schedule.untimed;
    (chunk, bytes)
}

async fn read(
    arguments: &ReplayArguments,
    opened: &SyncSender<Result<Source, CommandError>>,
) -> Result<(), CommandError> {
    let (mut timeline, cluster_id) = timeline(arguments).await?;
    let (queue, chunks) = sync_channel(CHUNKS_MAX);
    let topics = Vec::from_iter(timeline.topics());
    let mut source = Some(Source {
        chunks,
        topics: topics.clone(),
        cluster_id,
    });
    let mut hand_over = || source.take().map(|it| opened.send(Ok(it)).is_ok());
    loop {
        let (chunk, bytes) = next_chunk(&mut timeline, &topics).await;
        let is_last = chunk.outcome.is_some();
        // Empty chunks take the places that a large record needs, so that the queue is bounded in bytes.
        for chunk in (1..bytes / CHUNK_BYTES)
            .map(|_| Chunk::default())
            .chain([chunk])
        {
            if let Err(TrySendError::Full(chunk) | TrySendError::Disconnected(chunk)) =
                queue.try_send(chunk)
            {
                hand_over();
                if queue.send(chunk).is_err() {
                    return Ok(());
                }
            }
        }
        if is_last {
            hand_over();
            return Ok(());
        }
    }
}

impl Source {
    /// Returns when the queue is full, or has all records.
    pub fn open(arguments: &ReplayArguments) -> Result<Source, CommandError> {
        let arguments = arguments.clone();
        let (opened, source) = sync_channel(1);
        let failed = |error| CommandError::Failed(format!("cannot start the reader: {error}"));
        let reader = move || {
            super::yield_to_sender(&arguments.shared);
            if let Err(error) = on_tokio::block_on(read(&arguments, &opened))
                .map_err(failed)
                .flatten()
            {
                let _ = opened.send(Err(error));
            }
        };
        std::thread::Builder::new()
            .name("source".into())
            .spawn(reader)
            .map_err(failed)?;
        source.recv().expect("the reader reports before it ends")
    }
}
