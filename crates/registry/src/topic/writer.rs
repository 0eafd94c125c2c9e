//! Appends to the registry's topic. Any instance may, without an election.
//!
//! A writer takes a new epoch for the topic's transactional id, and appends a barrier with it as a plain idempotent
//! batch. From then on the partition rejects every earlier epoch. The writer reads past its barrier, so it knows every
//! record before its next batch, unless the partition rejects that batch. It keeps the epoch until another instance's
//! barrier follows. There are no transaction markers, so that Confluent's registry can take the topic back.
//!
//! The producer id changes when its epochs run out or it expires, and that fences no writer. Every writer therefore
//! sends a batch only just after it has seen that the last barrier is its own, and waits after a change of the id until
//! the batches of the old one have arrived.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use ottla_client::admin::{ConfigResourceType, NewTopic, Resource};
use ottla_client::{Admin, CallOptions, Error, Target};
use ottla_http::Party;
use ottla_model::{Backoff, ErrorCode, Millis, ProducerEpoch};
use ottla_protocol::Records;
use ottla_protocol::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_record::{BatchBuilder, Compression};
use ottla_schemas::store::{BARRIER_KEY, Catalog, Code, Outcome, Record, StoreError};
use ottla_timers::Timer;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::info;

use super::reader::{BatchId, Watched, check_layout, find};
use super::{SchemaTopic, View};
use crate::error::{ApiError, STORE_FAILED, TIMED_OUT};

/// The time within which a batch arrives or fails, counted from the read that has confirmed its writer's barrier.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// The part of [`WRITE_TIMEOUT`] after which the barrier is confirmed again before the batch is sent.
const CONFIRMED_FOR: Duration = Duration::from_secs(2);
/// The time after which a change is given up. It is shorter than a request's, so that the error has the cause.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(20);
/// The longest pauses before the further barriers of a change.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));
/// The time for which the topic's layout counts as checked.
const LAYOUT_CHECKED_FOR: Duration = Duration::from_secs(1);
/// The last version of Produce that names a topic.
const PRODUCE_VERSION_MAX: i16 = 12;

#[derive(Default)]
pub struct Writer {
    /// The id of the next batch, while no batch of this epoch has failed or is in flight.
    next: Option<BatchId>,
    layout_checked: Option<Instant>,
}

/// The records and the response of a request, with the catalog from which they follow.
struct Decision<T> {
    catalog: Arc<Catalog>,
    outcome: Outcome<T>,
}

impl SchemaTopic {
    /// Runs a request on the newest state, and returns its response when its records are committed. `decide` runs
    /// again whenever another instance has written first. Also returns whether anything has changed.
    pub(crate) async fn change<T: Send + 'static>(
        &self,
        party: &Party,
        decide: impl Fn(&Catalog) -> Result<Outcome<T>, StoreError> + Send + Sync + 'static,
    ) -> Result<(T, bool), ApiError> {
        let (decide, mut writer) = (Arc::new(decide), self.0.writer.lock().await);
        let (admin, deadline) = (self.admin()?, Instant::now() + CHANGE_TIMEOUT);
        let (mut pauses, mut pause) = (BACKOFF.pauses(), Duration::ZERO);
        let (mut decision, mut is_sent) = (None::<Decision<T>>, false);
        let mut last_failure = Error::invalid("other instances keep writing first");
        while Instant::now() < deadline {
            let began = Instant::now();
            let view = self.view().await?;
            let is_writer = writer.holds(&view);
            // A batch without a response can still arrive, until a later barrier of this writer is in the topic.
            if let Some(sent) = decision.take_if(|_| is_sent && self.0.watched.lock().is_found) {
                return Ok((sent.outcome.response, true));
            } else if !is_sent || is_writer {
                is_sent = false;
                decision.take_if(|it| !Arc::ptr_eq(&it.catalog, &view.catalog));
            }
            let current = match decision.take() {
                Some(current) => current,
                None => {
                    let (decide, catalog) = (decide.clone(), view.catalog.clone());
                    self.0
                        .deciding
                        .run(party, move || Ok(Decision { outcome: decide(&catalog)?, catalog }))
                        .await?
                }
            };
            if current.outcome.records.is_empty() {
                return Ok((current.outcome.response, false));
            }
            self.prepare_topic(admin, &view, &mut writer).await?;
            let settled = view
                .barrier
                .and_then(|it| it.id_changed)
                .map(|at| at + Timer::RegistryTakeover.or(WRITE_TIMEOUT));
            let attempt = match writer.next.filter(|_| is_writer) {
                None => {
                    sleep(pause.mul_f64(jitter())).await;
                    pause = pauses.after_failure();
                    self.append_barrier(admin, &mut writer).await
                }
                Some(_) if settled.is_some_and(|settled| began < settled) => {
                    sleep_until(settled.unwrap_or(began)).await;
                    Ok(())
                }
                Some(_) if began.elapsed() > CONFIRMED_FOR => Ok(()),
                Some(batch) => {
                    (*self.0.watched.lock(), is_sent) =
                        (Watched { batch: Some(batch), is_found: false }, true);
                    let appended = self.append(admin, &mut writer, batch, &current.outcome.records).await;
                    if appended.is_ok() {
                        // The change is committed even if this instance cannot read it yet.
                        let _ = self.view().await;
                        return Ok((current.outcome.response, true));
                    }
                    appended
                }
            };
            decision = Some(current);
            if let Err(error) = attempt {
                last_failure = self.unless_final(error)?;
            }
        }
        let doubt = if is_sent { " The change may have been stored." } else { "" };
        Err(ApiError::new(
            TIMED_OUT,
            format!("Cannot write to the topic {}: {last_failure}.{doubt}", self.0.config.name),
        ))
    }

    /// Creates the topic, or checks that it is a registry's and still keeps its records.
    async fn prepare_topic(&self, admin: &Admin, view: &View, writer: &mut Writer) -> Result<(), ApiError> {
        let (name, client) = (&self.0.config.name, admin.client());
        if view.is_foreign {
            let message = format!(
                "The topic {name} has only records that no schema registry has written, so it belongs to another \
                 application. Configure another topic for the registry"
            );
            return Err(ApiError::new(STORE_FAILED, message));
        }
        if view.exists && writer.layout_checked.is_some_and(|at| at.elapsed() < LAYOUT_CHECKED_FOR) {
            return Ok(());
        }
        let failed = |action, error| ApiError::of_client(format_args!("{action} the topic {name}"), &error);
        if !view.exists {
            self.create(admin).await.map_err(|error| failed("create", error))?;
        }
        let attempt = |_| async { find(admin, name).await?.ok_or(ErrorCode::UnknownTopicOrPartition.into()) };
        let topic = client.retry(client.api_timeout(), "waiting for the topic", attempt).await;
        if let Some(mirror) =
            check_layout(admin, name, &topic.map_err(|error| failed("describe", error))?).await?
        {
            return Err(read_only(format_args!(
                "mirror {mirror} copies its topic {name} from another cluster"
            )));
        }
        writer.layout_checked = Some(Instant::now());
        // The reader keeps the topic's leader in the client's metadata.
        if view.exists { Ok(()) } else { self.view().await.map(drop) }
    }

    async fn create(&self, admin: &Admin) -> Result<(), Error> {
        let config = &self.0.config;
        let replication_factor = match config.replication_factor {
            Some(factor) => factor,
            None => offsets_replication_factor(admin).await?,
        };
        // A schema is a JSON string in its record, and its printed form can be longer than the request's.
        let message_bytes = (config.schema_bytes_max * 4).max(4 << 20).to_string();
        let configs = [
            ("cleanup.policy", "compact"),
            ("max.message.bytes", &message_bytes),
            ("unclean.leader.election.enable", "false"),
        ];
        let topic = NewTopic {
            name: config.name.clone(),
            partitions: Some(1),
            replication_factor: Some(replication_factor),
            configs: configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            ..NewTopic::default()
        };
        match admin.create_topic(&topic).await {
            Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => Ok(()),
            created => {
                created.inspect(|()| info!("created the topic {} for the schema registry", config.name))
            }
        }
    }

    async fn append_barrier(&self, admin: &Admin, writer: &mut Writer) -> Result<(), Error> {
        writer.next = None;
        let (id, epoch) = admin.fence_producer(&self.0.config.name).await?;
        let barrier = Record { key: Bytes::from_static(BARRIER_KEY), value: None };
        self.append(admin, writer, (id, ProducerEpoch(epoch), 0), &[barrier]).await
    }

    /// Sends one batch, once. If this fails or is cancelled, the writer needs a new barrier.
    async fn append(
        &self,
        admin: &Admin,
        writer: &mut Writer,
        batch: BatchId,
        records: &[Record],
    ) -> Result<(), Error> {
        writer.next = None;
        let (client, name, (id, epoch, sequence)) = (admin.client(), &self.0.config.name, batch);
        let now = Millis(SystemTime::UNIX_EPOCH.elapsed().map_or(0, |it| it.as_millis() as i64));
        let mut builder = BatchBuilder::new(Compression::NONE).producer(id, epoch, sequence);
        records.iter().for_each(|record| builder.append(now, Some(&record.key), record.value.as_deref()));
        let partition_data =
            vec![PartitionProduceData { index: 0, records: Some(Records::from(builder.build())) }];
        let topic_data =
            vec![TopicProduceData { name: name.as_str().into(), partition_data, ..Default::default() }];
        let timeout = WRITE_TIMEOUT - CONFIRMED_FOR;
        let request = ProduceRequest {
            transactional_id: None,
            acks: -1,
            timeout_ms: timeout.as_millis() as i32,
            topic_data,
        };
        let options = CallOptions { version_max: Some(PRODUCE_VERSION_MAX), ..CallOptions::default() };
        let send = async {
            let leader = client.metadata().partition(name, 0).and_then(|partition| partition.leader);
            let target = Target::Node(leader.ok_or(ErrorCode::LeaderNotAvailable)?);
            let mut response = client.call_with(target, request, options).await?;
            let result = response.responses.pop().and_then(|mut topic| topic.partition_responses.pop());
            let result = result.ok_or(ErrorCode::NetworkException)?;
            Error::check(result.error_code, result.error_message.as_deref())
        };
        let sent =
            tokio::time::timeout(timeout, send).await.unwrap_or(Err(ErrorCode::RequestTimedOut.into()));
        sent.inspect_err(|_| client.refresh_metadata())?;
        writer.next = sequence.checked_add(records.len() as i32).map(|next| (id, epoch, next));
        Ok(())
    }

    /// Returns the failure of an attempt if another attempt may succeed.
    fn unless_final(&self, error: Error) -> Result<Error, ApiError> {
        use ErrorCode::{InvalidProducerEpoch, OutOfOrderSequenceNumber, ProducerFenced, UnknownProducerId};
        let name = &self.0.config.name;
        match error.code() {
            Some(InvalidProducerEpoch | ProducerFenced | OutOfOrderSequenceNumber | UnknownProducerId) => {
                Ok(error)
            }
            Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge) => {
                let message = format!("The change exceeds max.message.bytes of the topic {name}");
                Err(StoreError::new(Code::TooLarge, message).into())
            }
            Some(ErrorCode::PolicyViolation) => Err(read_only(error)),
            _ if error.is_retriable() => Ok(error),
            _ if matches!(error, Error::TimedOut { .. }) => Ok(Error::invalid(format!(
                "{error}. Writing needs the transaction coordinator, and as many brokers as \
                 transaction.state.log.replication.factor to create its topic"
            ))),
            _ => Err(ApiError::new(STORE_FAILED, format!("Cannot write to the topic {name}: {error}"))),
        }
    }
}

impl Writer {
    /// Returns whether the last barrier is this writer's, and it can send another batch in that epoch.
    fn holds(&self, view: &View) -> bool {
        self.next.is_some_and(|(id, epoch, _)| view.barrier.is_some_and(|it| it.producer == (id, epoch)))
    }
}

fn read_only(cause: impl std::fmt::Display) -> ApiError {
    StoreError::new(Code::NotPermitted, format!("The registry is in read-only mode: {cause}")).into()
}

async fn offsets_replication_factor(admin: &Admin) -> Result<i16, Error> {
    const NAME: &str = "offsets.topic.replication.factor";
    let metadata = admin.metadata().await?;
    let broker = metadata.brokers.keys().next().ok_or(ErrorCode::BrokerNotAvailable)?;
    let configs = admin
        .describe_configs(&Resource { kind: ConfigResourceType::Broker, name: broker.to_string() })
        .await;
    let factor = configs.ok().and_then(|all| all.into_iter().find(|it| it.name == NAME)?.value?.parse().ok());
    // Managed services hide their brokers' configs.
    Ok(factor.unwrap_or(metadata.brokers.len().min(3) as i16))
}

/// Returns a random number between 0.25 and 1, so that competing instances do not retry together.
fn jitter() -> f64 {
    0.25 + (RandomState::new().hash_one(()) % 750) as f64 / 1000.0
}
