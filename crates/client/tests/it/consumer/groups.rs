//! Group members: their commits and their rebalance callbacks.

use ottla_client::CoordinatorKey;
use ottla_poll::until;
use ottla_timers::Timer;

use super::*;

#[test]
fn next_consumer_resumes_at_the_committed_offset() {
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 1);
    topic.fill(0, 0, 10, Codec::None);
    let subscribed = |pairs: &[(&str, &str)]| {
        let pairs = [&[("group.id", "g")], pairs].concat();
        let mut consumer = Consumer::new(&config(&node, &pairs)).unwrap();
        consumer.subscribe(["t"]).unwrap();
        consumer
    };
    let mut first = subscribed(&[("max.poll.records", "4")]);
    assert_eq!(read(&mut first, 4).len(), 4);
    block_on(first.commit()).unwrap();
    assert_eq!(
        block_on(first.committed(&[topic.partition(0)])).unwrap()[&topic.partition(0)].offset,
        Offset(4)
    );
    assert_eq!(read(&mut first, 4).len(), 4);
    // Closing commits what was read, dropping does not.
    block_on(first.close()).unwrap();
    let mut second = subscribed(&[]);
    assert_eq!(read(&mut second, 2), [(0, 8), (0, 9)]);
    drop(second);
    let mut third = subscribed(&[("enable.auto.commit", "false")]);
    assert_eq!(read(&mut third, 2), [(0, 8), (0, 9)]);
    assert_eq!(block_on(third.commit_async()), Ok(()));
    block_on(third.close()).unwrap();
    let mut fourth = subscribed(&[]);
    topic.fill(0, 10, 1, Codec::None);
    assert_eq!(read(&mut fourth, 1), [(0, 10)]);
}

/// The coordinator's host may have vanished, so requests sent to it never get a response.
#[test]
fn member_abandons_pending_requests_when_rediscovering_its_coordinator() {
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 1);
    topic.fill(0, 0, 1, Codec::None);
    let unanswered = node.inject(Fault::on(ApiKey::SyncGroup).times(1).delay(Duration::from_secs(3600)));
    node.inject(Fault::on(ApiKey::Heartbeat).times(1).error(ErrorCode::NotCoordinator));
    let pairs = [("group.id", "g"), ("heartbeat.interval.ms", "50")];
    let mut consumer = Consumer::new(&config(&node, &pairs)).unwrap();
    consumer.subscribe(["t"]).unwrap();
    let begun = Instant::now();
    assert_eq!(read(&mut consumer, 1), [(0, 0)]);
    assert!(begun.elapsed() < 20 * POLL, "{:?}", begun.elapsed());
    assert_eq!(unanswered.hits(), 1);
}

/// Whether something new was read or not: the group forgets offsets that were committed long ago.
#[test]
fn positions_are_committed_at_every_interval() {
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 1);
    topic.fill(0, 0, 5, Codec::None);
    let commits = node.inject(Fault::on(ApiKey::OffsetCommit).delay(Duration::ZERO));
    let pairs = [("group.id", "g"), ("auto.commit.interval.ms", "20")];
    let mut consumer = Consumer::new(&config(&node, &pairs)).unwrap();
    consumer.assign([topic.partition(0)]).unwrap();
    assert_eq!(read(&mut consumer, 5).len(), 5);
    let (begun, before) = (Instant::now(), commits.hits());
    while commits.hits() < before + 4 {
        assert!(begun.elapsed() < 20 * POLL, "{} commits", commits.hits() - before);
        assert!(block_on(consumer.poll(Duration::from_millis(10))).unwrap().is_empty());
    }
    let committed = block_on(consumer.committed(&[topic.partition(0)])).unwrap();
    assert_eq!(committed[&topic.partition(0)].offset, Offset(5));
}

#[test]
fn positions_are_committed_before_partitions_are_revoked() {
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 4);
    (0..4).for_each(|partition| topic.fill(partition, 0, 5, Codec::None));
    // Long after the test.
    let interval = ("auto.commit.interval.ms", "3600000");
    let member = || {
        let pairs = [("group.id", "g"), interval, ("heartbeat.interval.ms", "50")];
        let mut consumer = Consumer::new(&config(&node, &pairs)).unwrap();
        consumer.subscribe(["t"]).unwrap();
        consumer
    };
    let mut first = member();
    assert_eq!(read(&mut first, 20).len(), 20);
    let mut second = member();
    settle(&mut [&mut first, &mut second]);
    let partitions = [0, 1, 2, 3].map(|partition| topic.partition(partition));
    let committed = block_on(second.committed(&partitions)).unwrap();
    assert_eq!(committed.values().map(|committed| committed.offset.0).collect::<Vec<_>>(), [5; 4]);
}

/// Other members continue from that commit. A later commit of older positions would rewind them.
#[test]
fn unsubscribe_commits_before_leaving_and_not_afterwards() {
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 1);
    topic.fill(0, 0, 16, Codec::None);
    let partition = topic.partition(0);
    let reader_of_four = |from: i64| {
        let pairs = [("group.id", "g"), ("auto.commit.interval.ms", "0"), ("max.poll.records", "4")];
        let mut consumer = Consumer::new(&config(&node, &pairs)).unwrap();
        consumer.subscribe(["t"]).unwrap();
        assert_eq!(read(&mut consumer, 4), [0, 1, 2, 3].map(|offset| (0, from + offset)));
        consumer
    };
    let [mut polling, closing, mut assigning] = [0, 4, 8].map(|from| {
        let mut consumer = reader_of_four(from);
        block_on(consumer.unsubscribe()).unwrap();
        consumer
    });
    block_on(reader_of_four(12).close()).unwrap();

    assert_eq!(block_on(polling.commit()), Ok(()), "it has nothing to commit");
    let behind = polling.commit_offsets([(partition.clone(), Position::from(Offset(4)).into())].into());
    let rejection = block_on(behind).unwrap_err();
    assert_eq!((rejection.code(), rejection.is_abortable()), (Some(ErrorCode::UnknownMemberId), true));
    assert!(block_on(polling.poll(Duration::from_millis(50))).unwrap().is_empty());
    block_on(closing.close()).unwrap();
    assigning.assign([partition.clone()]).unwrap();
    assert_eq!(block_on(assigning.position(&partition)), Ok(Offset(16)));
    let committed = block_on(assigning.committed(std::slice::from_ref(&partition))).unwrap();
    assert_eq!(committed[&partition].offset, Offset(16));
}

#[test]
fn a_handler_that_panics_loses_nothing() {
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 1);
    topic.fill(0, 0, 5, Codec::None);
    let pairs = [("group.id", "g"), ("auto.commit.interval.ms", "0")];
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        let mut consumer = Consumer::new(&config(&node, &pairs)).unwrap();
        consumer.subscribe(["t"]).unwrap();
        read(&mut consumer, 5);
        panic!("the handler's own");
    }));
    assert!(outcome.is_err());
    let mut next = Consumer::new(&config(&node, &pairs)).unwrap();
    next.subscribe(["t"]).unwrap();
    assert_eq!(read(&mut next, 5).len(), 5);
}

type Notified = (&'static str, Vec<i32>);

/// The callbacks that members received, in order.
#[derive(Clone, Default)]
struct Callbacks(Arc<Mutex<Vec<Notified>>>);

impl Callbacks {
    fn push(&self, what: &'static str, partitions: &[TopicPartition]) {
        self.0.lock().push((what, partitions.iter().map(|partition| partition.partition).collect()));
    }
}

impl RebalanceListener for Callbacks {
    async fn assigned(&mut self, _: &mut Rebalance<'_>, partitions: &[TopicPartition]) {
        self.push("assigned", partitions);
    }

    async fn revoked(&mut self, rebalance: &mut Rebalance<'_>, partitions: &[TopicPartition]) {
        rebalance.commit_positions(partitions);
        self.push("revoked", partitions);
    }

    async fn lost(&mut self, _: &mut Rebalance<'_>, partitions: &[TopicPartition]) {
        self.push("lost", partitions);
    }
}

/// Polls both in turn until each has its share of four partitions; what they read comes back.
fn settle(consumers: &mut [&mut Consumer]) -> Vec<(i32, i64)> {
    let mut read = Vec::new();
    loop {
        for consumer in consumers.iter_mut() {
            let records = block_on(consumer.poll(Duration::from_millis(20))).unwrap();
            read.extend(records.iter().map(|record| (record.partition(), record.offset().0)));
        }
        let shares: Vec<BTreeSet<TopicPartition>> =
            consumers.iter().map(|consumer| consumer.assignment()).collect();
        let all: BTreeSet<_> = shares.iter().flatten().collect();
        if all.len() == 4 && shares.iter().all(|share| share.len() == 4 / consumers.len()) {
            return read;
        }
    }
}

#[test]
fn members_share_the_partitions_through_every_assignor() {
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 4);
    (0..4).for_each(|partition| topic.fill(partition, 0, 5, Codec::None));
    for strategy in ["range", "roundrobin", "sticky", "cooperative-sticky"] {
        let reported = Callbacks::default();
        let member = || {
            let pairs = [
                ("group.id", strategy),
                ("partition.assignment.strategy", strategy),
                ("enable.auto.commit", "false"),
                ("heartbeat.interval.ms", "50"),
            ];
            let mut consumer = Consumer::new(&config(&node, &pairs)).unwrap();
            consumer.set_listener(reported.clone());
            consumer.subscribe(["t"]).unwrap();
            consumer
        };
        let mut first = member();
        let mut all = settle(&mut [&mut first]);
        while all.len() < 20 {
            all.extend(block_on(first.poll(POLL)).unwrap().iter().map(|r| (r.partition(), r.offset().0)));
        }
        let mut second = member();
        let again = settle(&mut [&mut first, &mut second]);
        assert_eq!(again, [], "{strategy}: what was committed is not read again");
        let mut reported = std::mem::take(&mut *reported.0.lock());
        assert_eq!(reported.remove(0), ("assigned", vec![0, 1, 2, 3]), "{strategy}");
        let (what, partitions) = reported.remove(0);
        let cooperative = strategy == "cooperative-sticky";
        let given_up =
            if cooperative && what == "assigned" { reported.remove(0) } else { (what, partitions) };
        assert_eq!(
            (given_up.0, given_up.1.len()),
            ("revoked", if cooperative { 2 } else { 4 }),
            "{strategy}: {reported:?}"
        );
        block_on(second.close()).unwrap();
        settle(&mut [&mut first]);
        block_on(first.close()).unwrap();
    }
}

#[test]
fn close_notifies_the_listener_and_stream_yields_single_records() {
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 4);
    (0..4).for_each(|partition| topic.fill(partition, 0, 5, Codec::None));
    let reported = Callbacks::default();
    // Only the listener commits the positions.
    let pairs = [("group.id", "g"), ("enable.auto.commit", "false")];
    let mut consumer = Consumer::new(&config(&node, &pairs)).unwrap();
    consumer.set_listener(reported.clone());
    consumer.subscribe(["t"]).unwrap();
    let mut stream = consumer.into_stream();
    let mut seen = BTreeSet::new();
    for _ in 0..20 {
        let record = block_on(stream.next()).unwrap().unwrap();
        assert_eq!(record.value.as_deref(), Some(record.offset.to_string().as_bytes()));
        seen.insert((record.partition, record.offset.0));
    }
    assert_eq!(seen.len(), 20);
    let consumer = block_on(stream.into_consumer());
    block_on(consumer.close()).unwrap();
    assert_eq!(*reported.0.lock(), [("assigned", vec![0, 1, 2, 3]), ("revoked", vec![0, 1, 2, 3])]);
    let next = Consumer::new(&config(&node, &pairs)).unwrap();
    let partitions: Vec<_> = (0..4).map(|partition| topic.partition(partition)).collect();
    let committed = block_on(next.committed(&partitions)).unwrap();
    assert_eq!(committed.values().map(|committed| committed.offset.0).collect::<Vec<_>>(), [5; 4]);
}

/// A late revocation by the group must not remove the manually assigned partitions.
#[test]
fn manual_assignment_survives_leaving_the_group() {
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 2);
    (0..2).for_each(|partition| topic.fill(partition, 0, 5, Codec::None));
    let reported = Callbacks::default();
    let mut consumer = Consumer::new(&config(&node, &[("group.id", "g")])).unwrap();
    consumer.set_listener(reported.clone());
    consumer.subscribe(["t"]).unwrap();
    assert_eq!(read(&mut consumer, 10).len(), 10);
    let left = node.inject(Fault::on(ApiKey::LeaveGroup).delay(Duration::ZERO));
    block_on(consumer.unsubscribe()).unwrap();
    consumer.assign([topic.partition(0)]).unwrap();
    let begun = Instant::now();
    while left.hits() == 0 {
        assert!(begun.elapsed() < 20 * POLL, "the group is left");
        block_on(consumer.poll(Duration::from_millis(10))).unwrap();
    }
    consumer.seek(&topic.partition(0), Offset(3)).unwrap();
    assert_eq!(read(&mut consumer, 2), [(0, 3), (0, 4)]);
    assert_eq!(consumer.assignment(), [topic.partition(0)].into());
    assert_eq!(reported.0.lock()[1..], [("revoked", vec![0, 1])]);
}

/// An application that commits by hand does so a last time in its listener, as it would with Java's client.
#[test]
fn listener_can_commit_during_unsubscribe() {
    struct Commits;

    impl RebalanceListener for Commits {
        async fn revoked(&mut self, rebalance: &mut Rebalance<'_>, partitions: &[TopicPartition]) {
            rebalance.commit_positions(partitions);
        }
    }

    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 1);
    topic.fill(0, 0, 5, Codec::None);
    let pairs = [("group.id", "g"), ("enable.auto.commit", "false")];
    let mut consumer = Consumer::new(&config(&node, &pairs)).unwrap();
    consumer.set_listener(Commits);
    consumer.subscribe(["t"]).unwrap();
    assert_eq!(read(&mut consumer, 5).len(), 5);
    block_on(consumer.unsubscribe()).unwrap();
    assert!(consumer.assignment().is_empty());
    let committed = block_on(consumer.committed(&[topic.partition(0)])).unwrap();
    assert_eq!(committed[&topic.partition(0)].offset, Offset(5));

    topic.fill(0, 5, 1, Codec::None);
    consumer.subscribe(["t"]).unwrap();
    assert_eq!(read(&mut consumer, 1), [(0, 5)]);
}

/// The coordinator becomes known while a commit is still discovering it. The next commit must not be sent first.
#[test]
fn commit_is_not_overtaken_while_discovering_the_coordinator() {
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 1);
    let partition = topic.partition(0);
    let config = config(&node, &[("group.id", "g"), ("enable.auto.commit", "false")]);
    // From here on there is a coordinator.
    block_on(Consumer::new(&config).unwrap().committed(&[topic.partition(0)])).unwrap();
    let client = Client::new(&config).unwrap();
    let mut consumer = Consumer::with_client(client.clone(), &config).unwrap();
    node.inject(Fault::on(ApiKey::FindCoordinator).delay(Duration::from_millis(200)));
    let key = CoordinatorKey::Group("g".into());
    let mut found = pin!(client.coordinator(&key));
    assert!(found.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    consumer.assign([partition.clone()]).unwrap();
    let mut commit = |offset| {
        consumer.seek(&partition, Offset(offset)).unwrap();
        consumer.commit_async()
    };
    let earlier = commit(1);
    block_on(found).unwrap();
    let later = commit(2);
    assert_eq!((block_on(earlier), block_on(later)), (Ok(()), Ok(())));
    let committed = block_on(consumer.committed(&[topic.partition(0)])).unwrap();
    assert_eq!(committed[&partition].offset, Offset(2));
}

/// An immediate second poll, as a stream makes, must not deadlock with a membership that is waiting for a poll.
#[test]
fn rejected_member_rejoins_on_an_immediate_next_poll() {
    let broker = block_on(TestBroker::builder().property("group.initial.rebalance.delay.ms", 0).start());
    let config = ClientConfig::new(&broker.bootstrap_servers()).with("auto.offset.reset", "earliest");
    let config = config.unwrap().with("group.id", "g").unwrap();
    let producer = Producer::new(&config).unwrap();
    block_on(producer.send(Record::to("t"))).unwrap().wait().unwrap();
    let code = ErrorCode::GroupMaxSizeReached;
    broker.inject(Fault::on(ApiKey::JoinGroup).times(20).error(code));
    let mut consumer = Consumer::new(&config).unwrap();
    consumer.subscribe(["t"]).unwrap();
    for _ in 0..20 {
        let rejected = block_on(consumer.poll(10 * POLL)).unwrap_err();
        assert_eq!(rejected.code(), Some(code));
    }
    assert_eq!(block_on(consumer.poll(10 * POLL)).unwrap().len(), 1);
}

/// Forwards records, and waits for their delivery before it releases their partitions.
struct Forwarder(Producer);

impl RebalanceListener for Forwarder {
    async fn revoked(&mut self, rebalance: &mut Rebalance<'_>, partitions: &[TopicPartition]) {
        self.0.flush().await.unwrap();
        rebalance.commit_positions(partitions);
    }
}

#[test]
fn partitions_wait_for_what_their_listener_waits_for() {
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 1);
    topic.fill(0, 0, 5, Codec::None);
    let config = config(&node, &[("group.id", "g"), ("enable.auto.commit", "false")]);
    let producer = Producer::new(&node.config().with("linger.ms", 60_000).unwrap()).unwrap();
    let mut consumer = Consumer::new(&config).unwrap();
    consumer.set_listener(Forwarder(producer.clone()));
    consumer.subscribe(["t"]).unwrap();
    for (_, offset) in read(&mut consumer, 5) {
        drop(block_on(producer.send(Record::to("copy").value(&offset.to_string()))).unwrap());
    }
    block_on(consumer.close()).unwrap();
    let next = Consumer::new(&config).unwrap();
    let copy = TopicPartition::new("copy", 0);
    assert_eq!(block_on(next.end_offsets(std::slice::from_ref(&copy))).unwrap()[&copy], Offset(5));
    let committed = block_on(next.committed(&[topic.partition(0)])).unwrap();
    let expected = Position { offset: Offset(5), epoch: LeaderEpoch(0) };
    assert_eq!(committed[&topic.partition(0)], Committed::from(expected));
}

/// Waits briefly in each callback.
struct Hesitant(Callbacks);

impl Hesitant {
    async fn on_callback(&self, what: &'static str, partitions: &[TopicPartition]) {
        self.0.push(what, partitions);
        let mut waited = false;
        let moment = poll_fn(|context| {
            context.waker().wake_by_ref();
            if std::mem::replace(&mut waited, true) { Poll::Ready(()) } else { Poll::Pending }
        });
        moment.await;
    }
}

impl RebalanceListener for Hesitant {
    async fn assigned(&mut self, rebalance: &mut Rebalance<'_>, partitions: &[TopicPartition]) {
        self.on_callback("assigned", partitions).await;
        partitions.iter().for_each(|partition| rebalance.seek(partition, Offset(3)).unwrap());
    }

    async fn revoked(&mut self, rebalance: &mut Rebalance<'_>, partitions: &[TopicPartition]) {
        self.on_callback("revoked", partitions).await;
        rebalance.commit_positions(partitions);
    }
}

/// An application that selects over several futures may drop the poll every time. A callback that restarted on each
/// poll would never finish.
#[test]
fn listener_callback_resumes_after_a_dropped_poll() {
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 4);
    (0..4).for_each(|partition| topic.fill(partition, 0, 5, Codec::None));
    let reported = Callbacks::default();
    let pairs = [("group.id", "g"), ("enable.auto.commit", "false"), ("heartbeat.interval.ms", "50")];
    let mut first = Consumer::new(&config(&node, &pairs)).unwrap();
    first.set_listener(Hesitant(reported.clone()));
    first.subscribe(["t"]).unwrap();
    let drop_on_callback = |consumer: &mut Consumer, count| {
        let mut poll = pin!(consumer.poll(100 * POLL));
        block_on(poll_fn(|context| {
            assert!(poll.as_mut().poll(context).is_pending());
            if reported.0.lock().len() < count { Poll::Pending } else { Poll::Ready(()) }
        }));
    };
    drop_on_callback(&mut first, 1);
    assert!(read(&mut first, 8).iter().all(|(_, offset)| *offset >= 3));
    let mut second = Consumer::new(&config(&node, &pairs)).unwrap();
    second.subscribe(["t"]).unwrap();
    block_on(second.poll(Duration::ZERO)).unwrap();
    drop_on_callback(&mut first, 2);
    assert_eq!(first.assignment().len(), 4);
    settle(&mut [&mut first, &mut second]);
    let reported = reported.0.lock();
    assert_eq!(reported[..2], ["assigned", "revoked"].map(|what| (what, vec![0, 1, 2, 3])));
    assert_eq!((reported[2].0, reported[2].1.len()), ("assigned", 2));
    let partitions = [0, 1, 2, 3].map(|partition| topic.partition(partition));
    let committed = block_on(second.committed(&partitions)).unwrap();
    assert_eq!(committed.values().map(|committed| committed.offset.0).collect::<Vec<_>>(), [5; 4]);
}

#[test]
fn an_application_that_does_not_poll_loses_its_place_and_gets_it_back() {
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 1);
    topic.fill(0, 0, 3, Codec::None);
    let pairs = [
        ("group.id", "g"),
        ("max.poll.interval.ms", "400"),
        ("session.timeout.ms", "300"),
        ("heartbeat.interval.ms", "50"),
    ];
    let reported = Callbacks::default();
    let mut slow = Consumer::new(&config(&node, &pairs)).unwrap();
    slow.set_listener(reported.clone());
    slow.subscribe(["t"]).unwrap();
    assert_eq!(read(&mut slow, 3).len(), 3);
    // The other gets the partition as soon as the slow one is out.
    let mut other = Consumer::new(&config(&node, &[("group.id", "g")])).unwrap();
    other.subscribe(["t"]).unwrap();
    assert_eq!(read(&mut other, 3).len(), 3);
    block_on(other.close()).unwrap();
    // The group is now empty, so it would accept a commit that carries no membership.
    let offset = |slow: &Consumer| {
        block_on(slow.committed(&[topic.partition(0)])).unwrap()[&topic.partition(0)].clone()
    };
    let committed = offset(&slow);
    let stale = [(topic.partition(0), Committed { offset: Offset(1), ..committed.clone() })];
    let rejected = [block_on(slow.commit()), block_on(slow.commit_offsets(stale.into()))];
    assert_eq!(rejected.map(|rejected| rejected.unwrap_err().code()), [Some(ErrorCode::UnknownMemberId); 2]);
    assert_eq!(offset(&slow), committed);
    topic.fill(0, 3, 1, Codec::None);
    assert_eq!(read(&mut slow, 1), [(0, 3)]);
    let reported: Vec<&str> = reported.0.lock().iter().map(|(what, _)| *what).collect();
    assert_eq!(reported, ["assigned", "lost", "assigned"]);
}

#[test]
fn a_pattern_finds_topics_that_come_later() {
    let node = start(GROUPS);
    let first = Topic::create(&node, "logs-a", 1);
    Topic::create(&node, "other", 1).fill(0, 0, 1, Codec::None);
    first.fill(0, 0, 1, Codec::None);
    let pairs = [("group.id", "g"), ("metadata.max.age.ms", "100")];
    let mut consumer = Consumer::new(&config(&node, &pairs)).unwrap();
    for (wrong, reason) in
        [("logs-[", "unclosed character class"), ("(?!logs-).*", "look-ahead and look-behind")]
    {
        let error = consumer.subscribe_pattern(wrong).unwrap_err().to_string();
        assert!(error.contains(wrong) && error.contains(reason), "{error}");
    }
    // The whole name, as with Kafka's clients: of these two alternatives neither is the beginning of another name.
    Topic::create(&node, "old-logs-a", 1).fill(0, 0, 1, Codec::None);
    Topic::create(&node, "no-logs-", 1).fill(0, 0, 1, Codec::None);
    consumer.subscribe_pattern("logs-[a-c]|no-logs").unwrap();
    assert_eq!(read(&mut consumer, 1), [(0, 0)]);
    let second = Topic::create(&node, "logs-b", 1);
    second.fill(0, 0, 2, Codec::None);
    assert_eq!(read(&mut consumer, 2).len(), 2);
    let assigned: Vec<String> = consumer.assignment().iter().map(|partition| partition.to_string()).collect();
    assert_eq!(assigned, ["logs-a-0", "logs-b-0"]);
}

/// The commit is rejected while partitions are being assigned, but the member stays in the group.
#[test]
fn a_commit_that_comes_during_a_rebalance_begins_no_other() {
    let node = start(GROUPS);
    Topic::create(&node, "t", 1).fill(0, 0, 5, Codec::None);
    let pairs = [("group.id", "g"), ("enable.auto.commit", "false"), ("heartbeat.interval.ms", "20")];
    let mut consumer = Consumer::new(&config(&node, &pairs)).unwrap();
    consumer.subscribe(["t"]).unwrap();
    assert_eq!(read(&mut consumer, 5).len(), 5);
    let [joins, heartbeats] =
        [ApiKey::JoinGroup, ApiKey::Heartbeat].map(|key| node.inject(Fault::on(key).delay(Duration::ZERO)));
    let code = ErrorCode::RebalanceInProgress;
    node.inject(Fault::on(ApiKey::OffsetCommit).times(1).error(code));
    assert_eq!(block_on(consumer.commit()).unwrap_err().code(), Some(code));
    let before = heartbeats.hits();
    while heartbeats.hits() < before + 3 {
        assert!(block_on(consumer.poll(Duration::from_millis(10))).unwrap().is_empty());
    }
    assert_eq!(joins.hits(), 0);
    block_on(consumer.commit()).unwrap();
}

/// The consumer does not recreate it, even when it changes its subscription.
#[test]
fn a_topic_that_is_read_by_a_pattern_can_be_deleted() {
    let node = start(GROUPS);
    Topic::create(&node, "t", 1).fill(0, 0, 1, Codec::None);
    let pairs = [("group.id", "g"), ("metadata.max.age.ms", "20")];
    let mut consumer = Consumer::new(&config(&node, &pairs)).unwrap();
    consumer.subscribe_pattern("t").unwrap();
    assert_eq!(read(&mut consumer, 1), [(0, 0)]);
    let admin = Admin::new(&node.config()).unwrap();
    block_on(admin.delete_topic("t")).unwrap();
    let described = node.inject(Fault::on(ApiKey::Metadata).delay(Duration::ZERO));
    for times in [5, 10] {
        while described.hits() < times {
            block_on(consumer.poll(Duration::from_millis(10))).unwrap();
        }
        assert!(block_on(admin.metadata()).unwrap().topic("t").is_none(), "after {times} updates");
        consumer.subscribe(["other"]).unwrap();
    }
}

/// Only a topic's subscribers may create it automatically. Once it exists it is assigned promptly.
#[test]
fn a_leader_creates_no_topics_for_others() {
    let node = start(GROUPS);
    Topic::create(&node, "t", 1);
    let admin = Admin::new(&node.config()).unwrap();
    let config = config(&node, &[("group.id", "g"), ("heartbeat.interval.ms", "50")]);
    let client = Client::new(&config).unwrap();
    let mut leader = Consumer::with_client(client.clone(), &config).unwrap();
    leader.subscribe(["t"]).unwrap();
    let mut member = Consumer::new(&config.with("allow.auto.create.topics", false).unwrap()).unwrap();
    member.subscribe(["later"]).unwrap();
    let begun = Instant::now();
    let mut poll_until = |is_done: &dyn Fn(&Consumer, &Consumer) -> bool| {
        while !is_done(&leader, &member) {
            assert!(begun.elapsed() < 20 * POLL);
            block_on(leader.poll(Duration::from_millis(10))).unwrap();
            if !leader.assignment().is_empty() {
                block_on(member.poll(Duration::from_millis(10))).unwrap();
            }
        }
    };
    poll_until(&|leader, _| !leader.assignment().is_empty());
    // Both, once the leader has discovered the topics.
    let assigned = node.inject(Fault::on(ApiKey::SyncGroup).delay(Duration::ZERO));
    poll_until(&|_, _| assigned.hits() >= 2);
    assert!(block_on(admin.metadata()).unwrap().topic("later").is_none());
    Topic::create(&node, "later", 1);
    poll_until(&|_, member| !member.assignment().is_empty());
    assert!(client.metadata().topic("later").is_some());
    block_on(leader.unsubscribe()).unwrap();
    while !block_on(client.updated_metadata()).unwrap().topics.is_empty() {
        assert!(begun.elapsed() < 20 * POLL, "a former group leader must forget other members' topics");
    }
}

/// Neither at the end of a log nor for the other members of the group.
#[test]
fn consumers_that_share_a_client_do_not_wait_for_each_other() {
    const WAIT: Duration = Duration::from_secs(10);
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 4);
    let pairs = [
        ("group.id", "g"),
        ("heartbeat.interval.ms", "50"),
        ("fetch.max.wait.ms", "10000"),
        ("max.poll.interval.ms", "20000"),
    ];
    let config = config(&node, &pairs);
    let client = Client::new(&config).unwrap();
    let member = || {
        let mut consumer = Consumer::with_client(client.clone(), &config).unwrap();
        consumer.subscribe(["t"]).unwrap();
        consumer
    };
    let begun = Instant::now();
    let mut first = member();
    settle(&mut [&mut first]);
    let mut second = member();
    settle(&mut [&mut first, &mut second]);
    second.assignment().iter().for_each(|of| topic.fill(of.partition, 0, 1, Codec::None));
    assert_eq!(read(&mut second, 2).len(), 2);
    assert!(begun.elapsed() < WAIT, "{:?}", begun.elapsed());
}

/// Returns from `assigned` when its member has left the group, for which it has some time.
struct Stuck(Armed);

impl RebalanceListener for Stuck {
    async fn assigned(&mut self, _: &mut Rebalance<'_>, _: &[TopicPartition]) {
        let begun = Instant::now();
        let left = poll_fn(|context| {
            assert!(begun.elapsed() < 20 * POLL, "the member goes on without its application");
            context.waker().wake_by_ref();
            if self.0.hits() == 0 { Poll::Pending } else { Poll::Ready(()) }
        });
        left.await;
    }
}

/// Otherwise it would keep partitions without reading them. The poll that called the listener rejoins the group.
#[test]
fn a_listener_that_takes_too_long_costs_the_membership() {
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 1);
    topic.fill(0, 0, 3, Codec::None);
    let left = node.inject(Fault::on(ApiKey::LeaveGroup).delay(Duration::ZERO));
    let pairs = [("group.id", "g"), ("max.poll.interval.ms", "300")];
    let mut consumer = Consumer::new(&config(&node, &pairs)).unwrap();
    consumer.set_listener(Stuck(left));
    consumer.subscribe(["t"]).unwrap();
    assert_eq!(block_on(consumer.poll(20 * POLL)).unwrap().len(), 3);
}

/// JoinGroup goes by another connection, and must not overtake it.
#[test]
fn in_flight_commit_completes_before_the_member_rejoins() {
    let node = start(GROUPS);
    Topic::create(&node, "t", 1).fill(0, 0, 5, Codec::None);
    Topic::create(&node, "other", 1);
    let pairs = [("group.id", "g"), ("enable.auto.commit", "false")];
    let mut consumer = Consumer::new(&config(&node, &pairs)).unwrap();
    consumer.subscribe(["t"]).unwrap();
    assert_eq!(read(&mut consumer, 5).len(), 5);
    node.inject(Fault::on(ApiKey::OffsetCommit).times(1).delay(Duration::from_millis(300)));
    let committed = consumer.commit_async();
    consumer.subscribe(["t", "other"]).unwrap();
    while consumer.assignment().len() < 2 {
        assert!(block_on(consumer.poll(Duration::from_millis(10))).unwrap().is_empty());
    }
    assert_eq!(block_on(committed), Ok(()));
}

/// A stream that is being polled stays in the group, however long no record arrives.
#[test]
fn abandoned_stream_leaves_the_group() {
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 1);
    let left = node.inject(Fault::on(ApiKey::LeaveGroup).delay(Duration::ZERO));
    let pairs = [("group.id", "g"), ("max.poll.interval.ms", "1000")];
    let mut consumer = Consumer::new(&config(&node, &pairs)).unwrap();
    consumer.subscribe(["t"]).unwrap();
    let mut stream = consumer.into_stream();
    let mut elsewhere = Consumer::new(&config(&node, &[])).unwrap();
    let mut wait = |time| assert!(block_on(elsewhere.poll(time)).unwrap().is_empty());
    thread::scope(|scope| {
        let reader = scope.spawn(|| block_on(stream.next()).unwrap().unwrap().offset);
        wait(2 * POLL);
        assert_eq!(left.hits(), 0);
        topic.fill(0, 0, 1, Codec::None);
        assert_eq!(reader.join().unwrap(), Offset(0));
    });
    assert!(pin!(stream.next()).poll(&mut Context::from_waker(Waker::noop())).is_pending());
    let begun = Instant::now();
    while left.hits() == 0 {
        assert!(begun.elapsed() < 20 * POLL, "the member goes on without its application");
        wait(Duration::from_millis(50));
    }
}

/// The broker responds to LeaveGroup only after other clients' earlier requests on the connection.
#[test]
fn closing_a_consumer_breaks_no_connection_that_others_use() {
    let _timer = Timer::ConsumerClose.set_ms(300);
    let node = start(GROUPS);
    Topic::create(&node, "t", 1).fill(0, 0, 1, Codec::None);
    let config = config(&node, &[("group.id", "g"), ("enable.auto.commit", "false")]);
    let client = Client::new(&config).unwrap();
    let mut consumer = Consumer::with_client(client.clone(), &config).unwrap();
    consumer.subscribe(["t"]).unwrap();
    assert_eq!(read(&mut consumer, 1).len(), 1);
    let slow = node.inject(Fault::on(ApiKey::DescribeCluster).times(1).delay(20 * POLL));
    thread::scope(|scope| {
        let request = || block_on(client.call(Target::Node(NodeId(1)), DescribeClusterRequest::default()));
        let requested = scope.spawn(request);
        until(|| slow.hits() > 0);
        block_on(consumer.close()).unwrap();
        block_on(node.advance(20 * POLL));
        assert_eq!(requested.join().unwrap().map(|response| response.error_code), Ok(0));
    });
}

/// Or an application that missed it once would wait for records that never come.
#[test]
fn fenced_member_fails_every_poll() {
    let node = start(GROUPS);
    Topic::create(&node, "t", 1).fill(0, 0, 1, Codec::None);
    let pairs = [("group.id", "g"), ("group.instance.id", "i"), ("heartbeat.interval.ms", "50")];
    let mut consumer = Consumer::new(&config(&node, &pairs)).unwrap();
    consumer.subscribe(["t"]).unwrap();
    assert_eq!(read(&mut consumer, 1).len(), 1);
    let code = ErrorCode::FencedInstanceId;
    node.inject(Fault::on(ApiKey::Heartbeat).times(1).error(code));
    for _ in 0..3 {
        assert_eq!(block_on(consumer.poll(20 * POLL)).unwrap_err().code(), Some(code));
    }
    let mut stream = consumer.into_stream();
    assert_eq!(block_on(stream.next()).unwrap().unwrap_err().code(), Some(code));
    assert!(block_on(stream.next()).is_none());
}

/// Reads the first of its partitions later.
struct Patient;

impl RebalanceListener for Patient {
    async fn assigned(&mut self, rebalance: &mut Rebalance<'_>, partitions: &[TopicPartition]) {
        partitions.iter().for_each(|partition| rebalance.pause(partition).unwrap());
        partitions[1..].iter().for_each(|partition| rebalance.resume(partition).unwrap());
        assert!(rebalance.seek(&partitions[0], Offset(-1)).is_err());
    }
}

#[test]
fn a_listener_may_pause_what_is_assigned() {
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 2);
    (0..2).for_each(|partition| topic.fill(partition, 0, 5, Codec::None));
    let mut consumer = Consumer::new(&config(&node, &[("group.id", "g")])).unwrap();
    consumer.set_listener(Patient);
    consumer.subscribe(["t"]).unwrap();
    assert!(read(&mut consumer, 5).into_iter().eq((0..5).map(|offset| (1, offset))));
    assert!(block_on(consumer.poll(Duration::from_millis(200))).unwrap().is_empty());
    consumer.resume(&topic.partition(0)).unwrap();
    assert_eq!(read(&mut consumer, 5).len(), 5);
}

#[test]
fn member_has_left_after_close_although_its_first_leave_group_failed() {
    let node = start(GROUPS);
    Topic::create(&node, "t", 1).fill(0, 0, 1, Codec::None);
    let once = || Fault::on(ApiKey::LeaveGroup).times(1);
    for (group, fault) in [
        ("moved", once().error(ErrorCode::NotCoordinator)),
        ("loading", once().error(ErrorCode::CoordinatorLoadInProgress)),
        ("disconnected", once().drop_connection()),
        ("unsubscribed", once().error(ErrorCode::NotCoordinator)),
    ] {
        let config = config(&node, &[("group.id", group)]);
        let (admin, mut consumer) = (Admin::new(&config).unwrap(), Consumer::new(&config).unwrap());
        consumer.subscribe(["t"]).unwrap();
        assert_eq!(read(&mut consumer, 1).len(), 1);
        let failed = node.inject(fault);
        if group == "unsubscribed" {
            block_on(consumer.unsubscribe()).unwrap();
        }
        block_on(consumer.close()).unwrap();
        let members = block_on(admin.describe_group(group)).unwrap().members;
        assert_eq!((failed.hits(), members.len()), (1, 0), "{group}");
    }
}
