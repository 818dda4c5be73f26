//! `highwater produce`: records from standard input, files or arguments.
//!
//! The `sender` reads until the input ends, a record fails or Ctrl-C comes. In each case the command then
//! waits for the fate of everything that it has sent. Deliveries go on while it waits for input.

mod arguments;
mod deliveries;
mod encoder;
mod input;
pub mod json_stream;
mod kept_offsets;
mod sender;
mod writer;

use std::cell::RefCell;
use std::io::{IsTerminal, Write, stderr, stdin};
use std::rc::Rc;

use highwater_client::config::Role;
use highwater_client::driver::on_tokio::Client;

pub use self::arguments::ProduceArguments;
use self::deliveries::{Deliveries, Reports};
use self::sender::Sender;
use self::writer::Writer;
use crate::CommandError;
use crate::interrupt::{Interrupt, LOOK_EVERY};
use crate::output::{Waiting, complain, counted, grouped, print};
use crate::progress::Progress;

/// How often a new reason for waiting is reported, in looks.
const LOOKS_PER_REPORT: u32 = 10;

pub async fn run(arguments: ProduceArguments) -> Result<(), CommandError> {
    let arguments = &arguments;
    if let Some(listing) = arguments.settings.listing() {
        return Ok(print(&listing)?);
    }
    let unnamed = || CommandError::Usage("name a topic to write to".to_string());
    let topic = arguments.topic.as_deref().ok_or_else(unnamed)?;
    let flags = [("transactional.id", &arguments.delivery.transactional_id)];
    let (mut settings, sources) = arguments.settings.read(Role::Producer, &flags)?;
    arguments.delivery.apply(&mut settings.producer);
    let expected = arguments
        .record
        .partition
        .zip(arguments.delivery.expect_offset);
    if (arguments.input.keep_offsets || expected.is_some()) && !settings.transaction.id.is_empty() {
        let flag = expected.map_or("--keep-offsets", |_| "--expect-offset");
        return Err(CommandError::Usage(format!(
            "{flag} cannot be used in a transaction"
        )));
    }
    let encoder = encoder::Encoder::new(&arguments.schemas, sources, arguments.input.json)?;
    let client = crate::arguments::connect(&settings).await?;
    client.topic_partitions(topic).await?;

    let deliveries = Rc::new(RefCell::new(Deliveries::new(reports_of(arguments))));
    let counter = Rc::clone(&deliveries);
    let record_bytes_max = settings.producer.record_bytes_max.unwrap_or(usize::MAX);
    let producer = Writer::start(&client, settings, move |delivery| {
        counter.borrow_mut().count(delivery);
    })
    .await?;
    if let (Some((partition, offset)), Writer::Plain(producer)) = (expected, &producer) {
        producer.expect_offset(topic, partition, offset).await?;
    }
    let result = write(
        &client,
        (arguments, topic),
        (&producer, record_bytes_max),
        &deliveries,
        encoder,
    )
    .await;
    producer.finish(result).await
}

async fn write(
    client: &Client,
    (arguments, topic): (&ProduceArguments, &str),
    (producer, record_bytes_max): (&Writer, usize),
    deliveries: &RefCell<Deliveries>,
    encoder: encoder::Encoder<'_>,
) -> Result<(), CommandError> {
    let interrupt = Interrupt::catch()?;
    let is_stopped = || interrupt.has_come() || deliveries.borrow().failed > 0;
    let mut sender = Sender::new(
        client,
        (arguments, topic),
        (producer, record_bytes_max),
        &is_stopped,
        encoder,
    );

    let reads_stdin = arguments.files.is_empty() && arguments.input.messages.is_empty();
    let is_typed = reads_stdin && stdin().is_terminal();
    if is_typed {
        let _ = stderr().write_all(b"Type records; Ctrl-D ends.\n");
    }
    let shows_progress = stderr().is_terminal() && !is_typed && !arguments.delivery.report;
    let started_ns = client.now().monotonic_ns;
    let sent = tokio::select! {
        sent = send_and_flush(&mut sender, producer, &is_stopped) => sent,
        () = explain(client, producer, deliveries, (&interrupt, shows_progress)) => Ok(()),
    };
    let delivered = counted(deliveries.borrow().delivered, "record");
    if stderr().is_terminal() {
        let seconds = (client.now().monotonic_ns - started_ns) as f64 / 1e9;
        // A closed stderr is no reason to call delivered records a failure.
        let _ = writeln!(stderr(), "{delivered} to {topic} in {seconds:.2} s");
    }
    deliveries.borrow().require_all(producer.trouble())?;
    sent?;
    if interrupt.has_come() {
        let done =
            format!("interrupted; {delivered} delivered, the rest of the input was not sent");
        return Err(CommandError::Interrupted(done));
    }
    if let Some(kept_offsets) = &sender.kept_offsets {
        kept_offsets.check().await?;
    }
    Ok(deliveries.borrow_mut().require_reported()?)
}

fn reports_of(arguments: &ProduceArguments) -> Reports {
    match (arguments.delivery.report, arguments.input.json) {
        (false, _) => Reports::None,
        (true, false) => Reports::Lines,
        (true, true) => Reports::Json,
    }
}

async fn send_and_flush(
    sender: &mut Sender<'_>,
    producer: &Writer,
    is_stopped: &dyn Fn() -> bool,
) -> Result<(), CommandError> {
    let stopped = async {
        while !is_stopped() {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    };
    let sent = tokio::select! {
        sent = sender.send_all() => sent,
        () = stopped => Ok(()),
    };
    producer.flush().await;
    sent
}

/// Tells how far it is, and why records stay undelivered. It does not end by itself.
async fn explain(
    client: &Client,
    producer: &Writer,
    deliveries: &RefCell<Deliveries>,
    (interrupt, shows_progress): (&Interrupt, bool),
) {
    let mut progress = shows_progress.then(|| Progress::start(client.now()));
    let (mut waiting, mut has_told_interrupt) = (Waiting::default(), false);
    for look in (1..=LOOKS_PER_REPORT).cycle() {
        tokio::time::sleep(LOOK_EVERY).await;
        let outstanding = producer.outstanding_records() as u64;
        if let Some(progress) = &mut progress {
            let more = || format!("{} in flight", grouped(outstanding));
            progress.show(client.now(), deliveries.borrow().delivered, more);
        }
        if look == LOOKS_PER_REPORT {
            waiting.report(producer.trouble().filter(|_| outstanding > 0));
            if interrupt.has_come() && !std::mem::replace(&mut has_told_interrupt, true) {
                let records = counted(outstanding, "record");
                complain(&format!(
                    "waiting for {records}; press Ctrl-C again to abort"
                ));
            }
        }
    }
}
