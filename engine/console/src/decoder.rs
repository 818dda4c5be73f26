//! The process that decodes records with their schemas. It starts on first use, and again after a failure.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use highwater_cli_base::schemas::decoder::{
    DECODED, DecoderArguments, ENCODE, FAILED, Head, JSON_BYTES_MAX, PLAIN, RECORD_BYTES_MAX,
    framed_id, message,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::Mutex;

/// More than two attempts at a registry take, and less than another node waits for a scan.
const TIMEOUT: Duration = Duration::from_secs(8);

pub(crate) enum Reading {
    Plain,
    Decoded { schema: String, json: Vec<u8> },
    Failed(String),
}

struct Process {
    child: Child,
    socket: UnixStream,
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

impl Process {
    fn start(it: &DecoderArguments) -> io::Result<Process> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let socket = UnixStream::from_std(ours)?;
        // This is the running program, also after an upgrade has replaced its file.
        let child = Command::new("/proc/self/exe")
            .arg0("highwater")
            .arg("decode-records")
            .arg(format!("--schema-registry-url={}", it.schema_registry_url))
            .arg(format!(
                "--schema-registry-file={}",
                it.schema_registry_file
            ))
            .arg(format!("--schema-dir={}", it.schema_dir))
            .arg(format!("--memory-bytes={}", it.memory_bytes))
            .stdin(OwnedFd::from(theirs))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Process { child, socket })
    }

    async fn exchange(&mut self, tag: u8, subject: &str, bytes: &[u8]) -> io::Result<Reading> {
        // One byte more than the limit is enough to be rejected.
        self.socket
            .write_all(&message(
                tag,
                subject,
                &bytes[..bytes.len().min(RECORD_BYTES_MAX + 1)],
            ))
            .await?;
        let mut head = Head::default();
        self.socket.read_exact(head.as_flattened_mut()).await?;
        let [tag, lengths @ ..] = head.map(|it| u32::from_le_bytes(it) as usize);
        if lengths.iter().any(|it| *it > JSON_BYTES_MAX) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let [mut text, mut json] = lengths.map(|it| vec![0; it]);
        self.socket.read_exact(&mut text).await?;
        self.socket.read_exact(&mut json).await?;
        let text = format!("{:.1000}", String::from_utf8_lossy(&text));
        Ok(match tag as u8 {
            DECODED => Reading::Decoded { schema: text, json },
            FAILED => Reading::Failed(text),
            _ => Reading::Plain,
        })
    }
}

pub(crate) struct Decoder {
    arguments: Option<DecoderArguments>,
    process: Mutex<Option<Process>>,
}

impl Decoder {
    pub fn new(arguments: Option<DecoderArguments>) -> Decoder {
        Decoder {
            arguments,
            process: Mutex::new(None),
        }
    }

    /// `part` is "key" or "value".
    pub async fn read(&self, topic: &str, part: &str, bytes: Option<&[u8]>) -> Reading {
        let is_wanted = |(it, bytes): &(&DecoderArguments, &[u8])| {
            !it.schema_dir.is_empty() || framed_id(bytes).is_some()
        };
        let Some((arguments, bytes)) = self.arguments.as_ref().zip(bytes).filter(is_wanted) else {
            return Reading::Plain;
        };
        self.ask(arguments, PLAIN, &format!("{topic}-{part}"), bytes)
            .await
    }

    /// Encodes JSON with the registry's latest schema for this part of the topic's records.
    pub async fn encode(&self, topic: &str, part: &str, json: &[u8]) -> Result<Vec<u8>, String> {
        let has_registry = |it: &&DecoderArguments| {
            !(it.schema_registry_url.is_empty() && it.schema_registry_file.is_empty())
        };
        let arguments = self
            .arguments
            .as_ref()
            .filter(has_registry)
            .ok_or("this node has no schema_registry_url")?;
        match self
            .ask(arguments, ENCODE, &format!("{topic}-{part}"), json)
            .await
        {
            Reading::Decoded { json: record, .. } => Ok(record),
            Reading::Failed(why) => Err(why),
            Reading::Plain => Err("the encoder has returned nothing".into()),
        }
    }

    async fn ask(
        &self,
        arguments: &DecoderArguments,
        tag: u8,
        subject: &str,
        bytes: &[u8],
    ) -> Reading {
        let mut slot = self.process.lock().await;
        // It is put back only after a whole exchange, so that no response is left for the next record.
        let mut process = match slot.take().map_or_else(|| Process::start(arguments), Ok) {
            Ok(it) => it,
            Err(error) => return Reading::Failed(format!("the decoder cannot start: {error}")),
        };
        match tokio::time::timeout(TIMEOUT, process.exchange(tag, subject, bytes)).await {
            Ok(Ok(reading)) => {
                *slot = Some(process);
                reading
            }
            Ok(Err(_)) => Reading::Failed(format!(
                "the decoder has ended; the schema may be malformed, or the record may need more \
                 than {} MiB. Try `highwater consume --decode`",
                arguments.memory_bytes >> 20
            )),
            Err(_) => Reading::Failed(format!(
                "the registry and the decoder took more than {TIMEOUT:?}"
            )),
        }
    }

    /// Ends the process unless it is working.
    pub fn stop(&self) {
        if let Ok(mut slot) = self.process.try_lock() {
            slot.take();
        }
    }
}
