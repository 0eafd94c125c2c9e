"""A group member on confluent-kafka, kafka-python or aiokafka. See README.md."""

import asyncio
import os
import sys
from dataclasses import dataclass

import aiokafka
import confluent_kafka
import kafka

# The interval of heartbeats and of automatic commits.
INTERVAL_MS = 300
# A member stays in its generation while its broker restarts.
SESSION_TIMEOUT_MS = 120_000


@dataclass
class Member:
    bootstrap: str
    group: str
    topic: str
    name: str

    def confluent(self, assignor: str | None) -> None:
        """Uses the classic protocol if there is an assignor, and else KIP-848."""
        config = {
            "bootstrap.servers": self.bootstrap,
            "group.id": self.group,
            "client.id": self.name,
            "group.protocol": "classic" if assignor else "consumer",
            "auto.commit.interval.ms": INTERVAL_MS,
            "reconnect.backoff.max.ms": 1000,
        }
        if assignor:
            config["partition.assignment.strategy"] = assignor
            config["heartbeat.interval.ms"] = INTERVAL_MS
            config["session.timeout.ms"] = SESSION_TIMEOUT_MS
        consumer = confluent_kafka.Consumer(config)
        consumer.subscribe([self.topic])
        while True:
            record = consumer.poll()
            if record.error() is None:
                self._read(record.partition(), record.offset(), record.value())
            else:
                self._print(f"error {record.error()}")

    def kafka_python(self) -> None:
        for record in kafka.KafkaConsumer(self.topic, **self._options()):
            self._read(record.partition, record.offset, record.value)

    async def aiokafka(self) -> None:
        async with aiokafka.AIOKafkaConsumer(self.topic, **self._options()) as consumer:
            async for record in consumer:
                self._read(record.partition, record.offset, record.value)

    def _options(self) -> dict[str, str | int]:
        return {
            "bootstrap_servers": self.bootstrap,
            "group_id": self.group,
            "client_id": self.name,
            "heartbeat_interval_ms": INTERVAL_MS,
            "auto_commit_interval_ms": INTERVAL_MS,
        }

    def _read(self, partition: int, offset: int, value: bytes) -> None:
        self._print(f"read {self.topic}:{partition} {offset} {value.decode()}")

    def _print(self, event: str) -> None:
        os.write(sys.stdout.fileno(), f"{self.name} {event}\n".encode())


def main() -> None:
    *arguments, variant = sys.argv[1:]
    member = Member(*arguments)
    variants = {
        "confluent-eager": lambda: member.confluent("range"),
        "confluent-cooperative": lambda: member.confluent("cooperative-sticky"),
        "confluent-consumer": lambda: member.confluent(None),
        "kafka-python": member.kafka_python,
        "aiokafka": lambda: asyncio.run(member.aiokafka()),
    }
    variants[variant]()


if __name__ == "__main__":
    main()
