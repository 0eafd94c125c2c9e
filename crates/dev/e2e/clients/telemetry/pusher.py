"""A producer on librdkafka that sends records until it is killed.

Arguments: BOOTSTRAP TOPIC USER PASSWORD
"""

import sys

from confluent_kafka import Producer


def main(bootstrap: str, topic: str, user: str, password: str) -> None:
    producer = Producer(
        {
            "bootstrap.servers": bootstrap,
            "client.id": "python-app",
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "PLAIN",
            "sasl.username": user,
            "sasl.password": password,
        }
    )
    while True:
        producer.produce(topic, b"value")
        producer.poll(0.1)


if __name__ == "__main__":
    main(*sys.argv[1:])
