"""Logs in with confluent-kafka or kafka-python. README.md describes the input and the output."""

import json
import logging
import re
import ssl
import sys
import threading
import time
from contextlib import closing

import confluent_kafka
import kafka
from confluent_kafka import KafkaError
from kafka.sasl.oauth import AbstractTokenProvider

TIMEOUT_S = 60


class Failure(BaseException):
    """A line of output. kafka-python would catch a subclass of Exception and retry."""


def raise_if_final(error):
    """Raises the errors of librdkafka after which a retry cannot succeed."""
    # In TLS 1.3, the alert for a client certificate arrives after the handshake.
    if error.code() == KafkaError._AUTHENTICATION or "SSL alert" in error.str():
        raise Failure(f"authentication {error.str()}")
    if error.code() == KafkaError.TOPIC_AUTHORIZATION_FAILED:
        raise Failure(f"authorization {error.str()}")


def librdkafka(config, topic, partition, value):
    deadline = time.monotonic() + TIMEOUT_S
    errors, offsets = [], []

    def check():
        for error in errors:
            raise_if_final(error)
        if time.monotonic() > deadline:
            raise Failure(f"other timed out after {errors}")

    def delivered(error, message):
        if error:
            errors.append(error)
        else:
            offsets.append(message.offset())

    config = config | {"error_cb": errors.append}
    producer = confluent_kafka.Producer(config)
    try:
        producer.produce(topic, value, partition=partition, on_delivery=delivered)
        while not offsets:
            producer.poll(0.02)
            check()
    finally:
        producer.purge()
    config |= {"group.id": "logins", "fetch.wait.max.ms": 50}
    config |= {"enable.auto.commit": False}
    with closing(confluent_kafka.Consumer(config)) as consumer:
        consumer.assign([confluent_kafka.TopicPartition(topic, partition, offsets[0])])
        while (message := consumer.poll(0.02)) is None or message.error():
            if message is not None:
                errors.append(message.error())
            check()
        return message.value()


class Rejections(logging.Handler):
    """Raises the rejections that kafka-python only logs while it retries."""

    def emit(self, record):
        message = record.getMessage()
        if record.exc_info:
            message += f" {record.exc_info[1]}"
        is_rejection = re.search("SaslAuthenticationFailed|_ALERT_", message)
        if is_rejection and threading.current_thread() is threading.main_thread():
            raise Failure(f"authentication {message}")
        print(message, file=sys.stderr)


class FixedToken(AbstractTokenProvider):
    def __init__(self, value):
        self.value = value

    def token(self):
        return self.value


def kafka_python(config, topic, partition, value):
    options = {
        "bootstrap_servers": config["bootstrap.servers"],
        "security_protocol": config["security.protocol"],
        "ssl_cafile": config.get("ssl.ca.location"),
        "ssl_certfile": config.get("ssl.certificate.location"),
        "ssl_keyfile": config.get("ssl.key.location"),
        "sasl_mechanism": config.get("sasl.mechanisms"),
        "sasl_plain_username": config.get("sasl.username"),
        "sasl_plain_password": config.get("sasl.password"),
        "sasl_oauth_token_provider": FixedToken(config.get("token")),
        "api_version_auto_timeout_ms": TIMEOUT_S * 1000,
    }
    try:
        with closing(kafka.KafkaProducer(**options)) as producer:
            sent = producer.send(topic, value, partition=partition).get(TIMEOUT_S)
    except kafka.errors.TopicAuthorizationFailedError as error:
        raise Failure(f"authorization {error}") from error
    options |= {"consumer_timeout_ms": TIMEOUT_S * 1000, "fetch_max_wait_ms": 50}
    with closing(kafka.KafkaConsumer(**options)) as consumer:
        consumer.assign([sent.topic_partition])
        consumer.seek(sent.topic_partition, sent.offset)
        return next(consumer).value


def main():
    attempt = {"librdkafka": librdkafka, "kafka-python": kafka_python}[sys.argv[1]]
    logging.getLogger("kafka").addHandler(Rejections())
    for line in sys.stdin:
        request = json.loads(line)
        request["value"] = request["value"].encode()
        try:
            outcome = f"ok {attempt(**request).decode()}"
        except Failure as failure:
            outcome = str(failure)
        except ssl.SSLError as error:
            kind = "authentication" if "_ALERT_" in str(error) else "other"
            outcome = f"{kind} {error}"
        except (kafka.errors.KafkaError, confluent_kafka.KafkaException) as error:
            outcome = f"other {error!r}"
        print(outcome.replace("\n", " "), flush=True)


main()
