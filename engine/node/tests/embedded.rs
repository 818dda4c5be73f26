//! A broker of its own for a test in Rust; `docs/clients.md` has the same for other languages.

use std::error::Error;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use highwater_client::RecordToSend;
use highwater_client::calls::{CreateTopic, OffsetSpec, Target};
use highwater_client::consumer::{ConsumerSettings, Start};
use highwater_client::driver::ClientSettings;
use highwater_client::driver::on_tokio::{self, Client, ConsumerHandle, ProducerHandle};
use highwater_client::producer::ProducerSettings;

/// In another project: "highwater", which is found on the PATH.
const PROGRAM: &str = env!("CARGO_BIN_EXE_highwater");

/// Runs until it is dropped.
struct Broker {
    process: Child,
    address: String,
}

impl Broker {
    fn start() -> Result<Broker, Box<dyn Error>> {
        let mut process = Command::new(PROGRAM)
            .args(["dev", "--port", "0", "--print-address", "--memory"])
            .stdout(Stdio::piped())
            .spawn()?;
        let output = BufReader::new(process.stdout.take().ok_or("no output")?);
        let address = output.lines().next().ok_or("highwater did not start")??;
        Ok(Broker { process, address })
    }
}

impl Drop for Broker {
    /// SIGTERM lets it remove its directory, and the standard library has only SIGKILL.
    fn drop(&mut self) {
        let kill = format!("kill {}", self.process.id());
        let _ = Command::new("sh").args(["-c", &kill]).status();
        let _ = self.process.wait();
    }
}

#[test]
fn a_record_comes_back() -> Result<(), Box<dyn Error>> {
    let broker = Broker::start()?;
    on_tokio::block_on(async {
        let client = Client::connect(&broker.address, ClientSettings::default()).await?;
        let topic = CreateTopic {
            name: "greetings".to_string(),
            partitions: 1,
            replication_factor: 1,
            configs: Vec::new(),
        };
        client.call(Target::Controller, &topic).await?;

        let producer = ProducerHandle::start(&client, ProducerSettings::default(), |_| {});
        let record = RecordToSend {
            value: Some(b"hello"),
            ..RecordToSend::default()
        };
        producer.send_and_wait("greetings", &record).await?;

        let consumer = ConsumerHandle::idle(&client, ConsumerSettings::default());
        consumer.assign("greetings", 0, Start::At(OffsetSpec::Beginning));
        let fetched = consumer.next().await?;
        assert_eq!(fetched.records[0].value.as_deref(), record.value);
        Ok(())
    })?
}
