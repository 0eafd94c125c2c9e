//! `kafka-console-share-consumer`: prints the records of a topic as a member of a share group.

use ottla_client::blocking::block_on;
use ottla_client::config::CONSUMER;
use ottla_client::{Acknowledgement, Error, ShareConsumer};

use super::super::options::{Exit, Options, Outcome};
use super::super::{java, session};
use super::printing::{self, Printer};

pub const OPTIONS: &str = "
    --group <id>               The share group (default: console-share-consumer)
    --reject                   Reject the records instead of accepting them
    --release                  Release the records, so that they are delivered again
    --consumer-config <file>   Deprecated name of --command-config
    --reject-message-on-error  Has no effect: unreadable records are always reported and acknowledged like the others
";

pub fn run(options: &Options) -> Outcome {
    if !options.has("topic") {
        return Err(Exit::Usage("--topic is a required argument".into()));
    }
    options.require(&["bootstrap-server"])?;
    let acknowledgement = match (options.has("reject"), options.has("release")) {
        (true, true) => {
            return Err(Exit::Usage("At most one of --reject and --release may be specified.".into()));
        }
        (true, false) => Acknowledgement::Reject,
        (false, true) => Acknowledgement::Release,
        (false, false) => Acknowledgement::Accept,
    };
    let mut settings = printing::settings(options, "consumer-config")?;
    for name in ["group.id", "client.id"] {
        settings.entry(name.into()).or_insert_with(|| "console-share-consumer".into());
    }
    settings.insert("share.acknowledgement.mode".into(), "explicit".into());
    let mut printer = Printer::new(options)?;
    let config =
        session::config(options.value("bootstrap-server")?, settings.into_iter().collect(), CONSUMER)?;
    let failed = |error: Error| Exit::Failed(java::message(&error));
    let mut consumer = ShareConsumer::new(&config).map_err(failed)?;
    consumer.subscribe(options.value("topic")?).map_err(failed)?;
    let ended = print(&mut consumer, &mut printer, acknowledgement);
    printer.finish(ended.and(block_on(consumer.close())))
}

/// Acknowledges the records that were printed. Closing the consumer releases the others.
fn print(
    consumer: &mut ShareConsumer,
    printer: &mut Printer,
    acknowledgement: Acknowledgement,
) -> Result<(), Error> {
    while let Some(records) = printer.next(async |wait| consumer.poll(wait).await)? {
        let printed = printer.print(&records);
        // After a failed write, it is unknown how many records the reader has received.
        if !printer.is_closed() {
            records
                .iter()
                .take(printed)
                .try_for_each(|record| consumer.acknowledge(&record, acknowledgement))?;
        }
    }
    Ok(())
}
