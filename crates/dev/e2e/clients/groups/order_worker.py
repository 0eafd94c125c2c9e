"""Runs members of a share group on librdkafka, like OrderWorker.java. README.md has its arguments and events."""

import os
import sys
import threading
import time
import traceback

from confluent_kafka import AcknowledgeType, KafkaException, ShareConsumer


def report(event: str) -> None:
    """Prints a line in a single write."""
    os.write(sys.stdout.fileno(), f"{event}\n".encode())


def work(bootstrap: str, group: str, work_ms: int) -> None:
    consumer = ShareConsumer(
        {
            "bootstrap.servers": bootstrap,
            "group.id": group,
            "share.acknowledgement.mode": "explicit",
        }
    )
    consumer.subscribe([group])
    while True:
        records = list(consumer.poll(1.0))
        for record in records:
            if record.error():
                raise KafkaException(record.error())
            key, size = record.key().decode(), len(record.value())
            report(f"receive {record.offset()} {key} {size}")
        for record in records:
            time.sleep(work_ms / 1000)
            fails = record.delivery_count() <= int(record.value()[:1])
            outcome = AcknowledgeType.RELEASE if fails else AcknowledgeType.ACCEPT
            report(f"{outcome.name.lower()} {record.offset()}")
            consumer.acknowledge(record, outcome)


def exit_process(failure: threading.ExceptHookArgs) -> None:
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def main() -> None:
    bootstrap, group, members, work_ms = sys.argv[1:]
    threading.excepthook = exit_process
    arguments = (bootstrap, group, int(work_ms))
    threads = [
        threading.Thread(target=work, args=arguments) for _ in range(int(members))
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


if __name__ == "__main__":
    main()
