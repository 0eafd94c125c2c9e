//! Turns the batches of a fetch into rows of a table. A record needs no allocation and no wait once its plan is known.

use std::sync::{Arc, Weak};

use ottla_client::RecordRef;
use ottla_client::consumer::EncodedBatch;
use ottla_tables::{Envelope, Error as Invalid, LastRecord, Layout};
use tracing::warn;

use crate::cluster::ByPartition;
use crate::config::{InvalidAction, Mode, TopicConfig};
use crate::context::Context;
use crate::decoder::{Decoder, Obstacle, Upcoming, payload_budget};
use crate::error::{Error, Result};
use crate::reader::{end_of, position};
use crate::system::Warned;
use crate::table::Table;

pub struct Converter<'a> {
    context: &'a Context,
    topic: &'a Arc<str>,
    config: &'a TopicConfig,
    decoder: Option<Decoder>,
    /// The table layout for which the decoder's cached plans were built.
    planned_for: Weak<Layout>,
    invalid: Warned,
    incomplete: Warned,
}

impl<'a> Converter<'a> {
    pub fn new(context: &'a Context, topic: &'a Arc<str>) -> Self {
        let (config, decoder) = (context.config.of_topic(topic), context.decoder(topic));
        Self {
            context,
            topic,
            config,
            decoder,
            planned_for: Weak::new(),
            invalid: Warned::default(),
            incomplete: Warned::default(),
        }
    }

    /// Frees the decoder's caches, which a table needs only while it reads.
    pub fn clear(&mut self) {
        self.decoder.iter_mut().for_each(Decoder::clear);
    }

    /// Adds the records before `ends` to a table. After an error, the table's offsets point just past the last record
    /// that was added.
    pub async fn add(
        &mut self,
        batches: &[EncodedBatch],
        ends: Option<&ByPartition>,
        table: &mut Table,
    ) -> Result<()> {
        let context = self.context;
        self.follow_layout(table);
        if let (Some(decoder), Mode::LatestSchema, [_, ..]) = (&mut self.decoder, self.config.mode, batches) {
            context.interruptible(decoder.use_latest(context.missing())).await?;
        }
        for (index, batch) in batches.iter().enumerate() {
            let (partition, (batch, _permit)) =
                (batch.partition().partition, context.memory.decode(batch).await?);
            let (mut records, end) = (batch.iter(), end_of(ends, partition));
            while let Some(record) = records.next().filter(|it| it.offset().0 < end) {
                while let Err(obstacle) = self.push(&record, table) {
                    match obstacle {
                        Obstacle::Invalid(cause) => {
                            self.reject(&record, &cause, table)?;
                            break;
                        }
                        Obstacle::Schema(key) => {
                            let ends = context.monitor.of(self.topic).ends.clone();
                            let upcoming =
                                Upcoming { records: records.clone(), batches: &batches[index..], ends };
                            context.interruptible(self.decoder().load(key, upcoming)).await?;
                        }
                        Obstacle::Plan(key, shape) => {
                            let (shapes, plan) = (shape.index + 1, table.plan(shape).await?);
                            self.follow_layout(table);
                            self.decoder().set_plan(key, shapes, plan);
                        }
                    }
                }
                let last = LastRecord { offset: record.offset().0, timestamp_ms: record.timestamp().0 };
                let next = position(last.offset + 1, record.leader_epoch(), Some(last));
                table.offsets.positions.insert(partition, next);
                if table.is_full() {
                    table.relieve().await?;
                }
                tokio::task::consume_budget().await;
            }
        }
        Ok(())
    }

    fn decoder(&mut self) -> &mut Decoder {
        self.decoder.as_mut().expect("invariant: only a decoder needs schemas and plans")
    }

    fn follow_layout(&mut self, table: &Table) {
        if self.planned_for.as_ptr() != Arc::as_ptr(&table.layout) {
            self.planned_for = Arc::downgrade(&table.layout);
            self.decoder.iter_mut().for_each(Decoder::clear_plans);
        }
    }

    fn push(&mut self, record: &RecordRef<'_>, table: &mut Table) -> Result<(), Obstacle> {
        let (partition, offset, timestamp_ms) = (record.partition(), record.offset().0, record.timestamp().0);
        let envelope = Envelope { partition, offset, timestamp_ms, key: record.key() };
        table.encoder.start(envelope, record.headers()).map_err(Obstacle::Invalid)?;
        match (&mut self.decoder, record.value()) {
            (Some(decoder), Some(value)) => {
                let budget = payload_budget();
                let (schema, plan, payload) = decoder.decode(record, &budget)?;
                let decoded = table.encoder.decoded(schema, plan, &payload, value.len(), &budget);
                if !decoded.map_err(Obstacle::Invalid)? {
                    table.encoder.raw(Some(value));
                    self.context.monitor.of(self.topic).incomplete_records += 1;
                    if self.incomplete.is_due() {
                        warn!(
                            topic = &**self.topic,
                            partition,
                            offset,
                            "a value has fields that its schema does not name; its bytes are kept in kafka_value"
                        );
                    }
                }
            }
            (_, value) => table.encoder.raw(value),
        }
        table.push();
        Ok(())
    }

    fn reject(&mut self, record: &RecordRef<'_>, cause: &Invalid, table: &mut Table) -> Result<()> {
        self.context.monitor.of(self.topic).invalid_records += 1;
        let place =
            format_args!("the record at offset {} of partition {}", record.offset(), record.partition());
        let consequence = match self.config.on_invalid {
            InvalidAction::Stop => {
                let is_confidential = self.config.mode == Mode::LatestSchema
                    || self.decoder.as_ref().is_some_and(|it| it.frame(record).is_some());
                return Err(Error::InvalidRecord {
                    place: place.to_string(),
                    cause: cause.to_string(),
                    is_confidential,
                });
            }
            InvalidAction::Drop => "dropped",
            InvalidAction::Keep => {
                let schema =
                    self.decoder.as_ref().and_then(|it| it.frame(record)).map(|it| it.key.to_string());
                table.encoder.invalid(schema.as_deref(), cause, record.value());
                table.push();
                "kept with kafka_error"
            }
        };
        if self.invalid.is_due() {
            warn!(topic = &**self.topic, "{place} is invalid, and is {consequence}: {cause}");
        }
        Ok(())
    }
}
