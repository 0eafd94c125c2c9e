//! Schema validation in the broker: connects its produce path with the registry's topic and the pure checker.

use ottla_model::{Millis, TopicPartition};
use ottla_record::validate::{self, SchemaCheck, SchemaFailure, SubjectStrategy};
use ottla_record::{Batch, Codec, Headers, ProduceRules, ValidBatch};
use ottla_schemas::limits::budget_for;
use ottla_schemas::validation::{Checker, Effort, Rejection, Rule, Strategy};
use ottla_schemas::{Budget, Part};
use ottla_server::broker::context::schemas::{Allowance, Attempt, CatchUp, NotValid, SchemaValidator};

use super::node::NodeRegistry;

/// The largest uncompressed batch whose payloads are checked on a network thread. That takes less than a millisecond.
const INLINE_PAYLOAD_BYTES_MAX: usize = 64 << 10;
/// The budget of a batch on a network thread, about 2 ms, and on the shared offloaded threads, about 0.2 s.
const INLINE_STEPS_MAX: u64 = 100_000;
const INLINE_BYTES_MAX: usize = 2 << 20;
const SHARED_STEPS_MAX: u64 = 10_000_000;
const SHARED_BYTES_MAX: usize = 16 << 20;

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
        let topic = self.0.topic().ok_or(NotValid::Postponed)?;
        let catalog = topic.catalog().ok_or(NotValid::Postponed)?;
        let (budget, beyond_budget) = match attempt {
            Attempt::Inline => (Budget::new(INLINE_STEPS_MAX, INLINE_BYTES_MAX), Some(Failure::Postponed)),
            Attempt::Offloaded(Allowance::Shared) | Attempt::CaughtUp(Allowance::Shared) => {
                (Budget::new(SHARED_STEPS_MAX, SHARED_BYTES_MAX), Some(Failure::Costly))
            }
            // Half as many steps again as a request to the registry has.
            _ => {
                let request = budget_for(topic.config().schema_bytes_max);
                (Budget::new(request.steps_left() / 2 * 3, request.bytes_left()), None)
            }
        };
        let checker = |part, strategy: Option<SubjectStrategy>| {
            let strategy = match strategy? {
                SubjectStrategy::TopicName => Strategy::TopicName,
                SubjectStrategy::RecordName => Strategy::RecordName,
                SubjectStrategy::TopicRecordName => Strategy::TopicRecordName,
            };
            let rule =
                Rule { topic: &partition.topic, part, strategy, checks_payloads: schemas.checks_payloads };
            Some(Checker::new(&catalog, rule, effort, &budget))
        };
        let (key, value) = (checker(Part::Key, schemas.key), checker(Part::Value, schemas.value));
        let mut check = BatchCheck {
            key,
            value,
            attempt,
            budget: &budget,
            beyond_budget,
            has_named_excess: false,
            failure: None,
        };
        let mut is_long = false;
        let run_long = |work: &mut dyn FnMut()| if effort == Effort::Quick { is_long = true } else { work() };
        let outcome = validate::produce_batch_checked(batch, rules, partition, now, run_long, &mut check);
        outcome.map_err(|mut invalid| {
            invalid.message.get_or_insert_with(|| invalid.reason.clone());
            match check.failure {
                Some(Failure::Postponed) => NotValid::Postponed,
                Some(Failure::Costly) => NotValid::Costly,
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
    budget: &'a Budget,
    /// The attempt that follows if the budget is used up. Without one, the record is invalid.
    beyond_budget: Option<Failure>,
    /// Whether a record has been rejected because the budget was used up.
    has_named_excess: bool,
    /// The last one. The pass ends when a record is postponed.
    failure: Option<Failure>,
}

#[derive(Clone, Copy)]
enum Failure {
    Mismatch,
    Postponed,
    Costly,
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
        let header = if headers.is_empty() { None } else { id_header(part, headers) };
        checker.check(bytes, header).or_else(|rejection| self.fail(part, rejection))
    }

    #[cold]
    fn fail(&mut self, part: Part, rejection: Rejection) -> Result<(), SchemaFailure> {
        let is_over_budget = self.budget.failure().is_some();
        let (failure, result) = match (rejection, self.attempt, self.beyond_budget) {
            (.., Some(next)) if is_over_budget => (next, Err(SchemaFailure::Postponed)),
            // The batch has failed already, and nothing is known about its further records.
            _ if std::mem::replace(&mut self.has_named_excess, is_over_budget) => (Failure::Mismatch, Ok(())),
            (Rejection::Invalid(cause), ..) | (Rejection::Unknown(cause), Attempt::CaughtUp(_), _) => {
                (Failure::Mismatch, Err(SchemaFailure::Invalid { part: part.name(), cause }))
            }
            (Rejection::Unknown(_) | Rejection::Slow, ..) => {
                (Failure::Postponed, Err(SchemaFailure::Postponed))
            }
        };
        self.failure = Some(failure);
        result
    }
}

fn id_header<'a>(part: Part, headers: &'a Headers<&[u8]>) -> Option<&'a [u8]> {
    headers.iter().filter(|(name, _)| *name == part.header().as_bytes()).last()?.1
}
