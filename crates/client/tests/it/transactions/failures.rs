//! Transactions under fencing, timeouts, injected errors, dropped futures and the loss of a coordinator.

use std::pin::pin;
use std::task::{Context, Waker};

use ottla_testing::TestCluster;

use super::*;

#[test]
fn new_producer_fences_the_old_one_and_aborts_its_transaction() {
    for setup in Setup::both() {
        let old = setup.producer(&[]);
        begin_with(&old, "old");
        old.flush().unwrap();
        let new = setup.producer(&[]);
        let error = old.commit_transaction().unwrap_err();
        assert!(error.is_fatal() && error.code() == Some(ErrorCode::ProducerFenced), "{error}");
        assert_eq!(old.abort_transaction(), Err(error.clone()));
        assert_eq!(old.send(record(0, "late")).unwrap_err(), error);

        // A partition leader cannot tell fencing from a timeout. The abort does.
        commit(&new, "new");
        begin_with(&new, "fenced");
        new.flush().unwrap();
        setup.admin.fence_producer(ID).unwrap();
        let error = new.send(record(0, "late")).unwrap().wait().unwrap_err();
        assert!(error.is_abortable() && error.code() == Some(ErrorCode::InvalidProducerEpoch), "{error}");
        assert!(new.abort_transaction().unwrap_err().is_fatal());
        assert_eq!(setup.values(), ["new"]);
    }
}

#[test]
fn transaction_timeout_is_abortable_in_version_2_and_fatal_before() {
    for setup in Setup::both() {
        let producer = setup.producer(&[]);
        begin_with(&producer, "slow");
        producer.flush().unwrap();
        block_on(setup.broker.advance(Duration::from_secs(75)));
        assert_eq!(setup.values(), [""; 0]);
        until("the abort is complete", || {
            setup.admin.describe_transaction(ID).unwrap().transaction_state == "CompleteAbort"
        });
        let error = producer.commit_transaction().unwrap_err();
        assert_eq!((error.is_abortable(), error.is_fatal()), (setup.level == 2, setup.level < 2), "{error}");
        if error.is_abortable() {
            producer.abort_transaction().unwrap();
            commit(&producer, "quick");
            assert_eq!(setup.values(), ["quick"]);
        }
    }
}

#[test]
fn failed_record_fails_the_commit_and_the_next_transaction_has_a_new_epoch() {
    for setup in Setup::both() {
        let producer = setup.producer(&[("retries", "1")]);
        commit(&producer, "first");
        let produce = || Fault::on(ApiKey::Produce);
        for (fault, code) in [
            (produce().error(ErrorCode::InvalidRecord), Some(ErrorCode::InvalidRecord)),
            (produce().error(ErrorCode::OutOfOrderSequenceNumber), Some(ErrorCode::OutOfOrderSequenceNumber)),
            (produce().error(ErrorCode::NotEnoughReplicas), Some(ErrorCode::NotEnoughReplicas)),
            (produce().lose_answer(), None),
        ] {
            let epoch = setup.epoch();
            setup.broker.inject(fault);
            begin_with(&producer, "failed");
            let error = producer.commit_transaction().unwrap_err();
            assert!(error.is_abortable() && error.code() == code, "{error}");
            assert_eq!(producer.send(record(0, "late")).unwrap_err(), error);
            setup.broker.heal();
            producer.abort_transaction().unwrap();
            assert_eq!(setup.epoch(), epoch + 1);
            commit(&producer, "next");
        }
        assert_eq!(setup.values(), ["first", "next", "next", "next", "next"]);
    }
}

#[test]
fn expired_record_is_abortable_even_if_its_partition_was_never_added() {
    let setup = Setup::new(1);
    let producer = setup.producer(&[("delivery.timeout.ms", "2000"), ("request.timeout.ms", "1900")]);
    setup.broker.inject(Fault::on(ApiKey::AddPartitionsToTxn).error(ErrorCode::CoordinatorLoadInProgress));
    begin_with(&producer, "expired");
    let error = producer.commit_transaction().unwrap_err();
    assert!(error.is_abortable() && error.to_string().contains("delivery.timeout.ms"), "{error}");
    producer.abort_transaction().unwrap();
    setup.broker.heal();
    commit(&producer, "next");
    assert_eq!(setup.values(), ["next"]);
}

#[test]
fn every_request_is_retried_after_a_coordinator_error_or_a_lost_response() {
    use ApiKey::*;
    for setup in Setup::both() {
        let only_v1 = [AddPartitionsToTxn, AddOffsetsToTxn].into_iter().filter(|_| setup.level < 2);
        let mut faults = Vec::new();
        for key in [InitProducerId, TxnOffsetCommit, EndTxn, Produce].into_iter().chain(only_v1) {
            let once = || Fault::on(key).times(1);
            let codes = [ErrorCode::NotCoordinator, ErrorCode::ConcurrentTransactions];
            faults.extend(codes.map(|code| setup.broker.inject(once().error(code))));
            faults.extend([once().drop_connection(), once().lose_answer()].map(|it| setup.broker.inject(it)));
        }
        let producer = setup.producer(&[]);
        begin_with(&producer, "once");
        producer.send_offsets_to_transaction(&offset(1), &GroupMetadata::standalone("g")).unwrap();
        let epoch = setup.epoch();
        producer.commit_transaction().unwrap();
        assert!(faults.iter().all(|fault| fault.hits() == 1));
        assert_eq!(setup.epoch(), epoch + 1, "a delayed copy of EndTxn must not end the next transaction");
        commit(&producer, "next");
        assert_eq!(setup.values(), ["once", "next"]);
        assert_eq!(setup.consumer().committed(&[t(0)]).unwrap(), offset(1));
    }
}

#[test]
fn commit_with_an_unknown_outcome_cannot_be_aborted_and_succeeds_when_repeated() {
    for setup in Setup::both() {
        let producer = setup.producer(&[("max.block.ms", "200")]);
        begin_with(&producer, "in doubt");
        producer.flush().unwrap();
        let lost = setup.broker.inject(Fault::on(ApiKey::EndTxn).lose_answer());
        until("a response is lost", || {
            assert!(matches!(producer.commit_transaction(), Err(Error::TimedOut { .. })));
            lost.hits() > 0
        });
        assert_eq!(setup.values(), ["in doubt"]);
        assert!(matches!(producer.abort_transaction(), Err(Error::Invalid(_))));
        setup.broker.heal();
        repeat(|| producer.commit_transaction()).unwrap();
        commit(&producer, "next");
        assert_eq!(setup.values(), ["in doubt", "next"]);
    }
}

#[test]
fn dropped_commit_completes_and_a_dropped_producer_commits_nothing() {
    fn is_send(_: &impl Send) {}
    for setup in Setup::both() {
        let producer = setup.producer(&[]);
        begin_with(&producer, "committed");
        setup.broker.inject(Fault::on(ApiKey::EndTxn).error(ErrorCode::CoordinatorLoadInProgress));
        {
            let mut commit = pin!(producer.as_async().commit_transaction());
            is_send(&commit);
            assert!(commit.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
            assert!(
                producer.abort_transaction().unwrap_err().to_string().contains("another transaction call")
            );
        }
        setup.broker.heal();
        until("the commit has completed", || setup.values() == ["committed"]);
        assert!(producer.begin_transaction().unwrap_err().to_string().ends_with("call it again"));
        producer.commit_transaction().unwrap();

        // The commit is waiting for its last record when the producer is dropped. The client stays open.
        let client = producer.as_async().client().clone();
        let config = with(&setup.config, &[("transactional.id", ID)]);
        let dropped = Producer::with_client(client, &config).unwrap();
        dropped.init_transactions().unwrap();
        begin_with(&dropped, "half");
        dropped.flush().unwrap();
        setup.broker.inject(Fault::on(ApiKey::Produce).error(ErrorCode::NotEnoughReplicas));
        let receipt = dropped.send(record(1, "other half")).unwrap();
        let polled =
            pin!(dropped.as_async().commit_transaction()).poll(&mut Context::from_waker(Waker::noop()));
        assert!(polled.is_pending());
        drop(dropped);
        assert_eq!(receipt.wait(), Err(Error::Closed));
        setup.admin.fence_producer(ID).unwrap();
        assert_eq!(setup.values(), ["committed"]);
    }
}

#[test]
fn open_transaction_commits_after_the_broker_restarts() {
    for mut setup in Setup::both() {
        let producer = setup.producer(&[]);
        begin_with(&producer, "before");
        producer.send_offsets_to_transaction(&offset(1), &GroupMetadata::standalone("g")).unwrap();
        producer.flush().unwrap();
        block_on(setup.broker.restart());
        producer.send(record(1, "after")).unwrap();
        producer.commit_transaction().unwrap();
        assert_eq!(setup.values(), ["before", "after"]);
        assert_eq!(setup.consumer().committed(&[t(0)]).unwrap(), offset(1));
    }
}

#[test]
fn transactions_continue_when_the_coordinator_of_a_cluster_stops_or_is_killed() {
    for level in [1, 2] {
        let mut cluster =
            block_on(TestCluster::of(3, |_, broker| broker.feature("transaction.version", level)));
        let config = ClientConfig::new(&cluster.bootstrap_servers()).with("retry.backoff.ms", 10).unwrap();
        let admin = Admin::new(&config).unwrap();
        admin
            .create_topic(&NewTopic { name: "t".into(), partitions: Some(3), ..Default::default() })
            .unwrap();
        let producer = initialized(&with(&config, &[("transaction.timeout.ms", "900000")]));
        let write =
            |value| (0..3).for_each(|partition| drop(producer.send(record(partition, value)).unwrap()));
        let coordinator = || admin.transaction_coordinator(ID).unwrap().0;

        producer.begin_transaction().unwrap();
        write("aborted");
        producer.flush().unwrap();
        let stopped = coordinator();
        block_on(cluster.broker(stopped).stop());
        producer.abort_transaction().unwrap();
        block_on(cluster.broker(stopped).restart());
        until("all replicas are in sync", || {
            let metadata = admin.metadata().unwrap();
            metadata.topics.values().flat_map(|topic| &topic.partitions).all(|it| it.isr.len() == 3)
        });

        producer.begin_transaction().unwrap();
        write("committed");
        producer.flush().unwrap();
        let killed = coordinator();
        let kill = cluster.broker(killed).inject(Fault::on(ApiKey::EndTxn).kill_broker());
        std::thread::scope(|scope| {
            let commit = scope.spawn(|| producer.commit_transaction());
            // Skip the session timeout of the killed broker.
            until("the broker is fenced", || {
                block_on(cluster.advance(Duration::from_millis(250)));
                admin.metadata().unwrap().broker(NodeId(killed)).is_none()
            });
            commit.join().unwrap().unwrap();
        });
        assert_eq!(kill.hits(), 1);
        commit(&producer, "next");
        assert_eq!(committed_values(&config, "t"), ["committed", "next", "committed", "committed"]);
    }
}
