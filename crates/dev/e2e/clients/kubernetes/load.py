"""Produces 200 records a second until stdin closes, and then reads them back.

Arguments: TOPIC NAME=VALUE... with librdkafka's configs. It prints a line at the first acknowledgement, and a JSON
report at the end. It fails unless every record was acknowledged, and is stored once, in order, at its offset.
"""

import json
import select
import sys
import time

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

PARTITIONS = 6
RECORDS_PER_SECOND = 200


def produce(topic, configs):
    acknowledged, errors, waits = [], [], {}

    def delivered(error, record):
        if error:
            errors.append(error)
            return
        if not acknowledged:
            print("started", flush=True)
        number = int(record.value())
        acknowledged.append((record.partition(), record.offset(), number))
        # The first records also wait for the connections and the producer id.
        if number >= 5 * RECORDS_PER_SECOND:
            second = time.strftime("%H:%M:%S")
            waits[second] = max(waits.get(second, 0), round(record.latency() * 1000))

    producer = Producer(
        {**configs, "enable.idempotence": True, "on_delivery": delivered}
    )
    sent, began = 0, time.monotonic()
    while not errors and not select.select([sys.stdin], [], [], 0.05)[0]:
        while sent < (time.monotonic() - began) * RECORDS_PER_SECOND:
            producer.produce(topic, str(sent), partition=sent % PARTITIONS)
            sent += 1
        producer.poll(0)
    producer.flush(120)
    assert len(acknowledged) == sent, (
        f"{len(acknowledged)} of {sent} were acknowledged: {errors[:3]}"
    )
    return acknowledged, waits


def consume(topic, configs):
    own = {
        "group.id": "load",
        "enable.auto.commit": False,
        "enable.partition.eof": True,
    }
    consumer = Consumer({**configs, **own})
    consumer.assign([TopicPartition(topic, index, 0) for index in range(PARTITIONS)])
    stored, ended = [], set()
    while len(ended) < PARTITIONS:
        record = consumer.poll(60)
        assert record is not None, (
            f"only the partitions {ended} could be read to their end"
        )
        if not record.error():
            stored.append((record.partition(), record.offset(), int(record.value())))
        else:
            assert record.error().code() == KafkaError._PARTITION_EOF, record.error()
            ended.add(record.partition())
    consumer.close()
    return sorted(stored)


def main():
    topic, configs = sys.argv[1], dict(word.split("=", 1) for word in sys.argv[2:])
    acknowledged, waits = produce(topic, configs)
    stored = consume(topic, configs)
    differences = sorted(set(stored) ^ set(acknowledged))
    assert stored == sorted(acknowledged), f"lost or duplicated: {differences[:10]}"
    assert all(
        number == offset * PARTITIONS + index for index, offset, number in stored
    ), "out of order"
    slow = {second: wait for second, wait in waits.items() if wait > 1000}
    print(
        json.dumps(
            {
                "records": len(stored),
                "wait_ms_max": max(waits.values(), default=0),
                "slow": slow,
            }
        )
    )


main()
