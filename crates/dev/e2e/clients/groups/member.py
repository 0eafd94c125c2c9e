"""A group member on librdkafka. README.md describes the arguments and the events."""

import os
import select
import sys

from confluent_kafka import Consumer, KafkaException, TopicPartition

POLL_RECORDS_MAX = 500


class Member:
    def __init__(self, bootstrap: str, group: str, name: str, protocol: str) -> None:
        config = {
            "bootstrap.servers": bootstrap,
            "group.id": group,
            "client.id": name,
            "group.protocol": protocol,
            "enable.auto.commit": False,
            "auto.offset.reset": "earliest",
            "reconnect.backoff.max.ms": 1000,
        }
        if protocol == "classic":
            config["heartbeat.interval.ms"] = 300
        self._name = name
        self._consumer = Consumer(config)
        # The offsets after the records that were read and are not committed yet.
        self._pending: dict[tuple[str, int], int] = {}

    def run(self, topic: str) -> None:
        self._consumer.subscribe(
            [topic],
            on_assign=lambda _, partitions: self._report("assigned", partitions),
            on_revoke=lambda _, partitions: self._report("revoked", partitions),
            on_lost=lambda _, partitions: self._report("lost", partitions),
        )
        while not select.select([sys.stdin], [], [], 0)[0]:
            self._poll()
            try:
                self._commit()
            except KafkaException as error:
                self._print(f"error {error}")
        self._consumer.close()

    def _poll(self) -> None:
        for count in range(POLL_RECORDS_MAX):
            record = self._consumer.poll(0 if count else 0.2)
            if record is None:
                return
            if record.error() is not None:
                self._print(f"error {record.error()}")
                continue
            topic, number, offset = record.topic(), record.partition(), record.offset()
            self._print(f"read {topic}:{number} {offset} {record.value().decode()}")
            self._pending[topic, number] = offset + 1

    def _commit(self) -> None:
        offsets = [TopicPartition(*key, end) for key, end in self._pending.items()]
        if not offsets:
            return
        for it in self._consumer.commit(offsets=offsets, asynchronous=False):
            if it.error is not None:
                raise KafkaException(it.error)
            self._print(f"committed {it.topic}:{it.partition} {it.offset}")
            del self._pending[it.topic, it.partition]

    def _report(self, event: str, partitions: list[TopicPartition]) -> None:
        names = [f"{it.topic}:{it.partition}" for it in partitions]
        self._print(" ".join([event, *names]))
        for it in partitions:
            self._pending.pop((it.topic, it.partition), None)

    def _print(self, event: str) -> None:
        os.write(sys.stdout.fileno(), f"{self._name} {event}\n".encode())


def main() -> None:
    bootstrap, group, topic, name, protocol = sys.argv[1:]
    Member(bootstrap, group, name, protocol).run(topic)


if __name__ == "__main__":
    main()
