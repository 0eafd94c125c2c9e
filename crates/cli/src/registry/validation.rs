//! Schema validation in the broker: connects its produce path with the registry's topic and the pure checker.

use std::time::{Duration, Instant};

use ottla_model::{Millis, TopicPartition};
use ottla_record::validate::{self, SchemaCheck, SchemaFailure, SubjectStrategy};
use ottla_record::{Batch, Codec, Headers, ProduceRules, ValidBatch};
use ottla_runtime::clock;
use ottla_schemas::Part;
use ottla_schemas::validation::{Checker, Effort, Rejection, Rule, Strategy};
use ottla_server::broker::schemas::{Attempt, CatchUp, NotValid, SchemaValidator};

use super::node::NodeRegistry;

/// The largest uncompressed batch whose payloads are checked on a network thread. That takes less than a millisecond.
const INLINE_PAYLOAD_BYTES_MAX: usize = 64 << 10;
/// The CPU time after which no further payload of a batch is checked. A producer may register a schema with which each
/// takes a second, and other requests need the same threads.
const PAYLOADS_CPU_TIME_MAX: Duration = Duration::from_secs(3);

/// Validates with the schemas that one broker has read.
#[derive(Debug)]
pub struct Validator(pub NodeRegistry);

impl SchemaValidator for Validator {
    fn validate(
        &self,
        batch: Batch,
        rules: &ProduceRules,
        partition: &TopicPartition,
        now: Millis,
        attempt: Attempt,
    ) -> Result<ValidBatch, NotValid> {
        let schemas = rules.schemas.expect("invariant: the topic validates schemas");
        let effort = if attempt == Attempt::Inline { Effort::Quick } else { Effort::Full };
        // Deciding this before the pass spares a second decompression.
        let is_small =
            batch.header.codec() == Ok(Codec::None) && batch.bytes.len() <= INLINE_PAYLOAD_BYTES_MAX;
        if effort == Effort::Quick && schemas.checks_payloads && !is_small {
            return Err(NotValid::Postponed);
        }
        let catalog = self.0.topic().and_then(|topic| topic.catalog()).ok_or(NotValid::Postponed)?;
        let checker = |part, strategy: Option<SubjectStrategy>| {
            let strategy = match strategy? {
                SubjectStrategy::TopicName => Strategy::TopicName,
                SubjectStrategy::RecordName => Strategy::RecordName,
                SubjectStrategy::TopicRecordName => Strategy::TopicRecordName,
            };
            let rule =
                Rule { topic: &partition.topic, part, strategy, checks_payloads: schemas.checks_payloads };
            Some(Checker::new(&catalog, rule, effort))
        };
        let (key, value) = (checker(Part::Key, schemas.key), checker(Part::Value, schemas.value));
        let limit = (effort == Effort::Full && schemas.checks_payloads).then(CpuLimit::start);
        let (mut check, mut is_long) = (BatchCheck { key, value, attempt, limit, failure: None }, false);
        let run_long = |work: &mut dyn FnMut()| if effort == Effort::Quick { is_long = true } else { work() };
        let outcome = validate::produce_batch_checked(batch, rules, partition, now, run_long, &mut check);
        outcome.map_err(|mut invalid| {
            invalid.message.get_or_insert_with(|| invalid.reason.clone());
            match check.failure {
                Some(Failure::Postponed) => NotValid::Postponed,
                Some(Failure::Mismatch) => NotValid::Mismatch(invalid),
                None if is_long => NotValid::Postponed,
                None => NotValid::Invalid(invalid),
            }
        })
    }

    fn catch_up(&self) -> CatchUp<'_> {
        Box::pin(async {
            // The hosted services start just after the broker has begun to serve clients.
            let topic = self.0.topic().ok_or("the broker is starting")?;
            topic.catch_up().await.map(drop).map_err(|error| error.to_string())
        })
    }
}

/// The check of one batch.
struct BatchCheck<'a> {
    key: Option<Checker<'a>>,
    value: Option<Checker<'a>>,
    attempt: Attempt,
    limit: Option<CpuLimit>,
    /// The last one. The pass ends when a record is postponed.
    failure: Option<Failure>,
}

#[derive(Clone, Copy)]
enum Failure {
    Mismatch,
    Postponed,
}

impl SchemaCheck for BatchCheck<'_> {
    #[inline(always)]
    fn check(
        &mut self,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: Headers<&[u8]>,
    ) -> Result<(), SchemaFailure> {
        self.check_part(Part::Key, key, &headers)?;
        self.check_part(Part::Value, value, &headers)
    }
}

impl BatchCheck<'_> {
    #[inline(always)]
    fn check_part(
        &mut self,
        part: Part,
        bytes: Option<&[u8]>,
        headers: &Headers<&[u8]>,
    ) -> Result<(), SchemaFailure> {
        let checker = if part == Part::Key { &mut self.key } else { &mut self.value };
        let (Some(checker), Some(bytes)) = (checker, bytes) else { return Ok(()) };
        if self.limit.as_mut().is_some_and(CpuLimit::is_reached) {
            return Err(self.fail_by_limit(part));
        }
        let header = if headers.is_empty() { None } else { id_header(part, headers) };
        checker.check(bytes, header).map_err(|rejection| self.fail(part, rejection))
    }

    #[cold]
    fn fail_by_limit(&mut self, part: Part) -> SchemaFailure {
        let seconds = PAYLOADS_CPU_TIME_MAX.as_secs();
        let cause = format!("the batch needs more than {seconds} s of CPU time; send smaller batches");
        self.fail(part, Rejection::Invalid(cause))
    }

    #[cold]
    fn fail(&mut self, part: Part, rejection: Rejection) -> SchemaFailure {
        match (rejection, self.attempt) {
            (Rejection::Invalid(cause), _) | (Rejection::Unknown(cause), Attempt::CaughtUp) => {
                self.failure = Some(Failure::Mismatch);
                SchemaFailure::Invalid { part: part.name(), cause }
            }
            (Rejection::Unknown(_) | Rejection::Slow, _) => {
                self.failure = Some(Failure::Postponed);
                SchemaFailure::Postponed
            }
        }
    }
}

/// The end of [`PAYLOADS_CPU_TIME_MAX`] on the calling thread.
struct CpuLimit {
    cpu_time_end: Duration,
    /// The earliest time at which it can be reached. Reading the CPU time takes a system call.
    check_at: Instant,
}

impl CpuLimit {
    fn start() -> Self {
        let cpu_time_end = clock::thread_cpu_time() + PAYLOADS_CPU_TIME_MAX;
        Self { cpu_time_end, check_at: Instant::now() + PAYLOADS_CPU_TIME_MAX }
    }

    #[inline(never)]
    fn is_reached(&mut self) -> bool {
        let now = Instant::now();
        if now < self.check_at {
            return false;
        }
        let left = self.cpu_time_end.saturating_sub(clock::thread_cpu_time());
        self.check_at = now + left;
        left.is_zero()
    }
}

fn id_header<'a>(part: Part, headers: &'a Headers<&[u8]>) -> Option<&'a [u8]> {
    headers.iter().filter(|(name, _)| *name == part.header().as_bytes()).last()?.1
}
