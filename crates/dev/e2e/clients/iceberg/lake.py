"""Topics, a catalog, and the processes of `ottla iceberg` between them."""

import io
import json
import os
import re
import struct
import subprocess
import time
import urllib.request
from collections import defaultdict
from pathlib import Path

import fastavro
from confluent_kafka import Producer
from readers import Readers

OTTLA = os.environ["OTTLA_BIN"]
BOOTSTRAP = os.environ["OTTLA_BOOTSTRAP"]
REGISTRY = os.environ["REGISTRY_URL"].rstrip("/")
BOUND = ["setpriv", "--pdeathsig", "KILL", "--"]
TIMEOUT = 180
DAY_MS = 86_400_000


def until(condition):
    deadline = time.monotonic() + TIMEOUT
    while not (result := condition()):
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.05)
    return result


def ottla(*arguments):
    return subprocess.check_output([OTTLA, *arguments], text=True, timeout=TIMEOUT)


def http(url, body=None, method=None):
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(
        url, data, {"content-type": "application/json"}, method=method
    )
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(
        request
    ) as response:
        return response.read().decode()


def register(topic, kind, schema):
    """Registers a schema whatever its compatibility, and returns its id."""
    http(f"{REGISTRY}/config/{topic}-value", {"compatibility": "NONE"}, "PUT")
    text = schema if kind == "PROTOBUF" else json.dumps(schema)
    body = {"schemaType": kind, "schema": text}
    return json.loads(http(f"{REGISTRY}/subjects/{topic}-value/versions", body))["id"]


def prefix(schema_id):
    return struct.pack(">bi", 0, schema_id)


def record(name, /, **fields):
    return {
        "type": "record",
        "name": name,
        "fields": [{"name": key, "type": it} for key, it in fields.items()],
    }


def avro(topic, schema):
    """Registers a schema, and returns a function that encodes a value with its id."""
    start, parsed = (
        prefix(register(topic, "AVRO", schema)),
        fastavro.parse_schema(schema),
    )

    def encode(value):
        out = io.BytesIO()
        fastavro.schemaless_writer(out, parsed, value)
        return start + out.getvalue()

    return encode


class Writer(subprocess.Popen):
    def __init__(self, file, options):
        self.log_file = file.with_suffix(".log")
        with self.log_file.open("w") as log:
            super().__init__(
                [*BOUND, OTTLA, "iceberg", "run", file, *options], stderr=log
            )

    def log(self):
        return self.log_file.read_text()

    def finish(self, code=0):
        assert self.wait(TIMEOUT) == code, self.returncode
        return self.log()

    def stop(self):
        self.terminate()
        return self.finish()

    def metric(self, name, topic):
        page = http(until(lambda: re.search(r"http://\S+/metrics", self.log()))[0])
        found = re.search(
            rf'^ottla_iceberg_{name}{{topic="{topic}"}} (\d+)$', page, re.MULTILINE
        )
        return found and int(found[1])


class Lake:
    def __init__(self, kind):
        self.kind, self.files, self.uri = kind, 0, None
        self.url = (
            f"file://{Path.cwd()}/lake"
            if kind == "directory"
            else f"s3://{os.environ['BUCKET']}/lake"
        )
        self.config = {
            "bootstrap.servers": BOOTSTRAP,
            "schema.registry.url": REGISTRY,
            "remote.storage.url": self.url,
            "iceberg.topics": ".*",
            "iceberg.mode": "value_schema_id_prefix",
            "iceberg.target.lag.ms": 1000,
            "iceberg.metrics.listener": "127.0.0.1:0",
        }
        if kind != "directory":
            self.config["remote.storage.endpoint"] = os.environ["AWS_ENDPOINT_URL"]
            for key in ["aws_access_key_id", "aws_secret_access_key"]:
                self.config[f"remote.storage.option.{key}"] = os.environ[key.upper()]
        if kind == "rest":
            java = [
                "java",
                "-Xmx256m",
                "-XX:TieredStopAtLevel=1",
                "-cp",
                os.environ["CATALOG_CLASS_PATH"],
            ]
            self.catalog = subprocess.Popen(
                [*BOUND, *java, "RestCatalog", self.url],
                stdout=subprocess.PIPE,
                text=True,
            )
            self.uri = self.catalog.stdout.readline().strip()
            self.config |= {
                "iceberg.catalog.type": "rest",
                "iceberg.catalog.uri": self.uri,
            }
        self.readers = Readers(self.url, self.uri)
        self.producer = Producer(
            {"bootstrap.servers": BOOTSTRAP, "enable.idempotence": True}
        )
        self.partitions = {}
        # By topic, the row of each acknowledged record.
        self.expected = defaultdict(list)

    def create(self, topic, partitions=1, *options):
        if topic not in self.partitions:
            ottla("topics", "create", topic, "-p", str(partitions), *options)
            self.partitions[topic] = partitions

    def send(self, topic, value, row, producer=None, **options):
        """Produces a record that must become `row`, or no row for None."""

        def delivered(error, message):
            assert error is None, error
            if row is not None:
                self.expected[topic].append(
                    {
                        "kafka_partition": message.partition(),
                        "kafka_offset": message.offset(),
                    }
                    | row
                )

        self.create(topic)
        producer = self.producer if producer is None else producer
        producer.produce(topic, value, on_delivery=delivered, **options)

    def numbers(self, topic, count, *added):
        """Produces distinct records to three partitions, with further int fields."""
        self.create(topic, 3)
        encode = avro(topic, record("Number", n="long", **dict.fromkeys(added, "int")))
        first = len(self.expected[topic])
        for n in range(first, first + count):
            value = dict.fromkeys(["n", *added], n)
            self.send(topic, encode(value), value, partition=n % 3)
        self.flush()

    def flush(self):
        assert self.producer.flush(TIMEOUT) == 0

    def file(self, overrides=None):
        self.files += 1
        file = Path(f"writer-{self.files:04}.properties")
        file.write_text(
            "".join(
                f"{key}={it}\n" for key, it in (self.config | (overrides or {})).items()
            )
        )
        return file

    def start(self, overrides=None, *options):
        self.flush()
        return Writer(self.file(overrides), options)

    def copy(self, overrides=None, code=0):
        return self.start(overrides, "--until-end").finish(code)

    def await_commit(self, topic):
        file = self.file({"iceberg.topics": topic})
        command = [OTTLA, "iceberg", "status", file, "--output", "json"]

        def has_no_lag():
            status = subprocess.run(
                command, capture_output=True, timeout=TIMEOUT, check=False
            )
            return status.returncode == 0 and {
                it["lag"] for it in json.loads(status.stdout)
            } == {0}

        until(has_no_lag)

    def check(self, *topics, spark=False):
        """Checks that each reader returns exactly the expected rows."""
        for topic in topics or self.expected:
            self.readers.check(topic, self.expected[topic], spark)
