//! The parts that the console consumer and the console share consumer have in common.

use std::collections::BTreeSet;
use std::io::Write;
use std::time::{Duration, Instant};

use ottla_client::blocking::block_on;
use ottla_client::{Error, Records};

use super::super::java;
use super::super::options::{Exit, Options, Outcome};
use super::formatter::{Formatter, OnError};
use super::{Properties, or, properties};
use crate::interrupt::Interrupt;

pub const OPTIONS: &str = "
    --topic <name>                     The topic to read
    --max-messages <number>            Stop after this many records
    --timeout-ms <ms>                  Stop if no record arrives for this long
    --formatter <class>                One of Apache Kafka's formatters, such as OffsetsMessageFormatter
    --formatter-property <name=value>  print.key, print.offset, key.separator, …; may be repeated
    --property <name=value>            Deprecated name of --formatter-property
    --formatter-config <file>          A properties file for the formatter
    --key-deserializer <class>         The key deserializer: StringDeserializer, LongDeserializer, …
    --value-deserializer <class>       The value deserializer
    --command-property <name=value>    A consumer config; may be repeated
    --consumer-property <name=value>   Deprecated name of --command-property
    --enable-systest-events            Has no effect
";

const DEFAULT: &str = "org.apache.kafka.tools.consumer.DefaultMessageFormatter";

/// The prefix of the warning about a deprecated option.
const DEPRECATION_PREFIX: &str = "Option";

/// Returns the consumer's configs, with the `group.id` of `--group`. `old_name` is the deprecated name of
/// `--command-config`.
pub fn settings(options: &Options, old_name: &str) -> Outcome<Properties> {
    let mut settings = properties(
        options,
        DEPRECATION_PREFIX,
        ["command-config", old_name],
        ["command-property", "consumer-property"],
    )?;
    let group = options.value("group")?;
    let groups: BTreeSet<_> = group.into_iter().chain(settings.get("group.id").map(String::as_str)).collect();
    if groups.len() > 1 {
        let groups = java::hash_order_with(16, groups.into_iter().collect(), |group| group);
        let groups: Vec<_> = groups.iter().map(|group| format!("'{group}'")).collect();
        return Err(Exit::Usage(format!(
            "The group ids provided in different places (directly using '--group', via '--consumer-property', or via \
             '--{old_name}') do not match. Detected group ids: {}",
            groups.join(", ")
        )));
    }
    settings.extend(group.map(|group| ("group.id".to_owned(), group.to_owned())));
    Ok(settings)
}

/// Prints records until the limit or the timeout is reached, stdout is closed, or a signal arrives.
pub struct Printer {
    formatter: Formatter,
    limit: Option<u64>,
    timeout: Option<Duration>,
    interrupt: Interrupt,
    printed: u64,
    /// When the last record arrived.
    last: Instant,
    is_closed: bool,
}

impl Printer {
    pub fn new(options: &Options) -> Outcome<Self> {
        let mut formatting = properties(
            options,
            DEPRECATION_PREFIX,
            ["formatter-config", "formatter-config"],
            ["formatter-property", "property"],
        )?;
        for (option, name) in
            [("key-deserializer", "key.deserializer"), ("value-deserializer", "value.deserializer")]
        {
            // The option overrides the file, and a property on the command line overrides the option.
            let mut pairs = options.values("formatter-property").chain(options.values("property"));
            let is_overridden = pairs.any(|pair| pair.split('=').next() == Some(name));
            if let Some(class) = options.value(option)?.filter(|class| !class.is_empty() && !is_overridden) {
                formatting.insert(name.to_owned(), class.to_owned());
            }
        }
        let on_error = if options.has("skip-message-on-error") { OnError::Skip } else { OnError::Describe };
        // A negative number means no limit.
        let number = |name| options.number::<i64>(name).map(|it| it.and_then(|it| u64::try_from(it).ok()));
        Ok(Self {
            formatter: Formatter::new(or(options, "formatter", DEFAULT)?, &formatting, on_error)
                .map_err(Exit::Failed)?,
            limit: number("max-messages")?,
            timeout: number("timeout-ms")?.map(Duration::from_millis),
            interrupt: Interrupt::listen()
                .map_err(|error| Exit::Failed(format!("cannot install signal handlers: {error}")))?,
            printed: 0,
            last: Instant::now(),
            is_closed: false,
        })
    }

    fn is_full(&self) -> bool {
        self.is_closed || self.limit == Some(self.printed)
    }

    /// Returns the records of a poll, or `None` at the end.
    pub fn next(
        &mut self,
        poll: impl AsyncFnOnce(Duration) -> Result<Records, Error>,
    ) -> Result<Option<Records>, Error> {
        if self.is_full() {
            return Ok(None);
        }
        let left = |timeout: Duration| timeout.saturating_sub(self.last.elapsed());
        let wait = self.timeout.map_or(Duration::from_secs(3600), left);
        let records = block_on(async {
            tokio::select! {
                biased;
                () = self.interrupt.received() => Ok(None),
                records = poll(wait) => records.map(Some),
            }
        })?;
        Ok(records
            .filter(|records| !records.is_empty() || !self.timeout.map(left).is_some_and(|it| it.is_zero())))
    }

    /// Prints records up to the limit. Returns how many were taken, which includes one that found stdout closed.
    pub fn print(&mut self, records: &Records) -> usize {
        let (mut out, mut taken) = (crate::escape::stdout(), 0);
        for record in records {
            if self.is_full() {
                break;
            }
            (self.printed, taken) = (self.printed + 1, taken + 1);
            self.is_closed = self.formatter.write(&record, &mut out).is_err();
        }
        self.is_closed |= out.flush().is_err();
        if self.is_closed {
            eprintln!("Unable to write to standard out, closing consumer.");
        }
        if taken > 0 {
            self.last = Instant::now();
        }
        taken
    }

    /// Returns whether a write has failed.
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Prints the error that ended the consumer, if any, and the number of records.
    pub fn finish(self, ended: Result<(), Error>) -> Outcome {
        if let Err(error) = ended {
            eprintln!("ERROR {}", java::exception(&error));
        }
        eprintln!("Processed a total of {} messages", self.printed);
        self.interrupt.status().map_or(Ok(()), |status| Err(Exit::Status(status)))
    }
}
