"""A worker on librdkafka. README.md describes the commands."""

import sys

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

TIMEOUT_S = 60
POLL_RECORDS_MAX = 500


class Worker:
    """Has one method per command. A method returns its results, or None."""

    def __init__(self, bootstrap: str) -> None:
        self._bootstrap = bootstrap
        self._producers: dict[str, Producer] = {}
        # The delivery errors, or None, of each producer's current transaction.
        self._reports: dict[str, list] = {}
        self._consumers: dict[str, Consumer] = {}
        self._polled: list[str] = []

    def init(self, name: str, transactional_id: str, timeout_ms: str) -> None:
        self._producers[name] = Producer(
            {
                "bootstrap.servers": self._bootstrap,
                "transactional.id": transactional_id,
                "transaction.timeout.ms": timeout_ms,
                "reconnect.backoff.max.ms": 1000,
                # librdkafka keeps a removed broker as the group's coordinator until
                # another connection opens or closes. See docs/troubleshooting.md.
                "connections.max.idle.ms": 10000,
            }
        )
        self._producers[name].init_transactions(TIMEOUT_S)

    def begin(self, name: str) -> None:
        self._producers[name].begin_transaction()
        self._reports[name] = []

    def send(self, name: str, topic: str, *records: str) -> None:
        reports = self._reports[name]
        for record in records:
            partition, value = record.split(":")
            self._producers[name].produce(
                topic,
                value,
                partition=int(partition),
                on_delivery=lambda error, _: reports.append(error),
            )

    def flush(self, name: str) -> None:
        if self._producers[name].flush(TIMEOUT_S) > 0:
            raise TimeoutError("records are still in flight")
        for error in self._reports[name]:
            if error is not None:
                raise KafkaException(error)

    def offsets(self, name: str, group: str, topic: str, *positions: str) -> None:
        pairs = (map(int, position.split(":")) for position in positions)
        self._producers[name].send_offsets_to_transaction(
            [TopicPartition(topic, *pair) for pair in pairs],
            self._consumer(group).consumer_group_metadata(),
            TIMEOUT_S,
        )

    def commit(self, name: str) -> None:
        self._producers[name].commit_transaction(TIMEOUT_S)

    def abort(self, name: str) -> None:
        self._producers[name].abort_transaction(TIMEOUT_S)

    def subscribe(self, group: str, topic: str) -> None:
        # After a rebalance the consumer resumes at the committed offsets, and would
        # return the records of an unfinished poll a second time.
        self._consumer(group).subscribe(
            [topic], on_revoke=lambda *_: self._polled.clear()
        )

    def poll(self, group: str) -> list[str]:
        self._polled.clear()
        while len(self._polled) < POLL_RECORDS_MAX:
            record = self._consumer(group).poll(0 if self._polled else 0.2)
            if record is None:
                break
            if record.error() is None:
                value = record.value().decode()
                self._polled.append(f"{record.partition()}:{record.offset()}:{value}")
            elif record.error().fatal():
                raise KafkaException(record.error())
            else:
                print(record.error(), file=sys.stderr)
        return self._polled

    def rewind(self, group: str, topic: str, *numbers: str) -> None:
        consumer = self._consumer(group)
        partitions = [TopicPartition(topic, int(number)) for number in numbers]
        for committed in consumer.committed(partitions, TIMEOUT_S):
            if committed.error is not None:
                raise KafkaException(committed.error)
            offset = max(committed.offset, 0)
            consumer.seek(TopicPartition(topic, committed.partition, offset))

    def _consumer(self, group: str) -> Consumer:
        if group not in self._consumers:
            self._consumers[group] = Consumer(
                {
                    "bootstrap.servers": self._bootstrap,
                    "group.id": group,
                    "isolation.level": "read_committed",
                    "enable.auto.commit": False,
                    "auto.offset.reset": "earliest",
                    "fetch.wait.max.ms": 100,
                    "session.timeout.ms": 6000,
                    "heartbeat.interval.ms": 500,
                    "reconnect.backoff.max.ms": 1000,
                }
            )
        return self._consumers[group]


def main() -> None:
    worker = Worker(sys.argv[1])
    for line in sys.stdin:
        command, *arguments = line.split()
        try:
            results = getattr(worker, command)(*arguments)
        except (KafkaException, TimeoutError) as error:
            print("error", " ".join(str(error).split()), flush=True)
        else:
            print("ok", *(results or []), flush=True)


if __name__ == "__main__":
    main()
