"""Runs share consumers on librdkafka, with the commands of ShareWorker.java. Its argument is the bootstrap servers."""

import sys
import time

from confluent_kafka import AcknowledgeType, KafkaException, ShareConsumer

consumers = {}
# The records of each consumer's last poll.
polled = {}


def subscribe(name, topic, *pairs):
    config = dict(pair.split("=", 1) for pair in pairs)
    config["fetch.wait.max.ms"] = config.pop("fetch.max.wait.ms")
    consumers[name] = ShareConsumer({"bootstrap.servers": sys.argv[1], **config})
    consumers[name].subscribe([topic])
    return []


def poll(name, timeout_ms):
    deadline, records = time.monotonic() + int(timeout_ms) / 1000, []
    while not records and (left := deadline - time.monotonic()) > 0:
        records = list(consumers[name].poll(left))
    for record in records:
        if record.error():
            raise KafkaException(record.error())
    polled[name] = records
    return [
        f"{r.partition()}:{r.offset()}:{r.delivery_count()}:{r.value().decode()}"
        for r in records
    ]


def acknowledge(name, *types):
    for record, kind in zip(polled[name], types, strict=True):
        consumers[name].acknowledge(record, AcknowledgeType[kind])
    results = consumers[name].commit_sync().items()
    return [
        f"{of.partition}:{error.args[0].name() if error else 'ok'}"
        for of, error in results
    ]


def close(name):
    consumers.pop(name).close()
    return []


COMMANDS = {
    "subscribe": subscribe,
    "poll": poll,
    "acknowledge": acknowledge,
    "close": close,
}

for line in sys.stdin:
    command, *arguments = line.split()
    try:
        print("ok", *COMMANDS[command](*arguments), flush=True)
    except KafkaException as error:
        print("error", repr(error), flush=True)
