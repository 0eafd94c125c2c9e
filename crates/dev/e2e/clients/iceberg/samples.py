"""Records of every mode, format and mapped type from foreign encoders, with their rows."""

import json
import re
import uuid
from datetime import UTC, date, datetime, time
from decimal import Decimal
from importlib import resources
from pathlib import Path

from confluent_kafka import Producer
from google.protobuf import (
    descriptor_pb2,
    descriptor_pool,
    json_format,
    message_factory,
)
from grpc_tools import protoc
from lake import BOOTSTRAP, REGISTRY, TIMEOUT, avro, http, prefix, record, register

MOMENT = datetime(2024, 2, 29, 23, 59, 58, 123000, UTC)
MOMENT_MS = 1_709_251_198_123
UUID = uuid.UUID("12345678-9abc-4ef0-9234-56789abcdef0")


def logical(base, name, /, **more):
    return {"type": base, "logicalType": name, **more}


def decimal(precision):
    return logical("bytes", "decimal", precision=precision, scale=2)


def array(items):
    return {"type": "array", "items": items}


def invalid(lake, topic, value, cause):
    lake.send(topic, value, {"kafka_value": value, "kafka_error": re.compile(cause)})


def raw(lake):
    lake.config["iceberg.topic.raw.mode"] = "key_value"
    headers = [("a", b"1"), ("a", None), ("é", b"")]
    row = {
        "kafka_key": b"\xff",
        "kafka_value": b"\0\1",
        "kafka_timestamp": MOMENT,
        "kafka_schema": None,
        "kafka_headers": [{"key": key, "value": it} for key, it in headers],
    }
    lake.send("raw", b"\0\1", row, key=b"\xff", headers=headers, timestamp=MOMENT_MS)
    lake.send("raw", None, {"kafka_headers": []})
    lake.send("raw", b"", {"kafka_key": b"", "kafka_value": b""}, key=b"")
    lake.flush()
    producer = Producer({"bootstrap.servers": BOOTSTRAP, "transactional.id": "raw"})
    producer.init_transactions(TIMEOUT)
    for row in [None, {"kafka_value": b"t"}, None]:
        producer.begin_transaction()
        lake.send("raw", b"t", row, producer)
        producer.flush(TIMEOUT)
        (producer.commit_transaction if row else producer.abort_transaction)(TIMEOUT)


def avro_types(lake):
    long_number = "-" + "9" * 40 + ".25"
    # The type, the value, and the column's value if that differs.
    cases = {
        "flag": ("boolean", True),
        "small": ("int", -(2**31)),
        "large": ("long", 2**63 - 1),
        "single": ("float", 1.5),
        "twice": ("double", -0.1),
        "text": ("string", "ü" * 100),
        "data": ("bytes", b"\xff" * 100),
        "nothing": ("null", None),
        "absent": (["null", "long"], None),
        "present": (["string", "null"], "x"),
        "choice": (
            ["int", "null", record("shop.Card", n="int")],
            {"n": 1},
            {"int": None, "Card": {"n": 1}},
        ),
        "no_choice": (["null", "int", "string"], None),
        "colour": (
            {"type": "enum", "name": "Colour", "symbols": ["RED", "BLUE"]},
            "BLUE",
        ),
        "id": (logical("string", "uuid"), UUID, str(UUID)),
        "short_id": (
            logical("fixed", "uuid", name="Id", size=16),
            UUID.bytes,
            str(UUID),
        ),
        "digest": ({"type": "fixed", "name": "Digest", "size": 2}, b"ab"),
        "d9": (decimal(9), Decimal("-1.28")),
        "d18": (decimal(18), Decimal("9999999999999999.99")),
        "d38": (decimal(38), Decimal("-" + "9" * 36 + ".99")),
        "d50": (decimal(50), Decimal(long_number), long_number),
        "born": (logical("int", "date"), date(1969, 12, 31)),
        "millis": (logical("long", "timestamp-millis"), MOMENT),
        "micros": (logical("long", "timestamp-micros"), MOMENT),
        "nanos": (logical("long", "timestamp-nanos"), MOMENT_MS * 10**6 + 999, MOMENT),
        "wall": (
            logical("long", "local-timestamp-millis"),
            MOMENT.replace(tzinfo=None),
        ),
        "matrix": (array(["null", array(["null", "int"])]), [[1, None], [], None, [2]]),
        "lines": (
            array(record("Line", tags=array("string"), n="int")),
            [{"tags": [], "n": 1}, {"tags": ["a", "b"], "n": 2}],
        ),
        "lookup": (
            {"type": "map", "values": ["null", array("long")]},
            {"b": [1, 2], "a": None, "": []},
        ),
        "tree": (
            record("Tree", next=["null", "Tree"]),
            {"next": {"next": None}},
            '{"next":{"next":null}}',
        ),
        "empty": (record("Empty"), {}, "{}"),
    }
    encode = avro(
        "avro",
        record(
            "All",
            kafka_offset="string",
            _deleted="int",
            **{key: it[0] for key, it in cases.items()},
        ),
    )
    value = {key: it[1] for key, it in cases.items()} | {
        "kafka_offset": "mine",
        "_deleted": 1,
    }
    row = {key: it[-1] for key, it in cases.items()} | {
        "value_kafka_offset": "mine",
        "value__deleted": 1,
    }
    encoded, latest = (
        encode(value),
        json.loads(http(f"{REGISTRY}/subjects/avro-value/versions/latest")),
    )
    lake.send("avro", encoded, row | {"kafka_schema": str(latest["id"])})
    lake.send("avro", None, {"kafka_schema": None})
    invalid(lake, "avro", encode(value | {"millis": 2**62}), "millis.*overflows")
    invalid(lake, "avro", encoded[:-9], "ends before")
    invalid(lake, "avro", b"plain", "no schema id")
    for name, header in [
        ("id", encoded[:5]),
        ("guid", b"\1" + uuid.UUID(latest["guid"]).bytes),
    ]:
        lake.send(
            "avro",
            encoded[5:],
            row | {"kafka_schema": str(latest[name])},
            headers={"__value_schema_id": header},
        )
    lake.send("scalar", avro("scalar", "string")("alone"), {"value": "alone"})
    times = {"coarse": time(23, 59, 59, 999000), "fine": time(0, 0, 0, 1)}
    schema = record(
        "Times",
        coarse=logical("int", "time-millis"),
        fine=logical("long", "time-micros"),
    )
    lake.send("times", avro("times", schema)(times), times)


def avro_evolution(lake):
    old = avro(
        "evolved",
        record(
            "R",
            Count="int",
            ratio="float",
            price=decimal(5),
            gone="string",
            part=record("P", a="int"),
        ),
    )
    new = avro(
        "evolved",
        record(
            "R",
            part=record("P", b="string", A="long"),
            count="long",
            ratio="double",
            price=decimal(30),
            added="int",
        ),
    )
    first = {
        "Count": -1,
        "ratio": 0.5,
        "price": Decimal("-1.25"),
        "gone": "x",
        "part": {"a": 1},
    }
    second = {"ratio": 0.1, "price": Decimal(10**20), "added": 7}
    for _ in range(2):
        lake.send("evolved", old(first), first | {"part": {"a": 1, "b": None}})
        value = new(second | {"count": 2**40, "part": {"A": 2**41, "b": "y"}})
        lake.send(
            "evolved", value, second | {"Count": 2**40, "part": {"a": 2**41, "b": "y"}}
        )
    text = avro("evolved", record("R", count="string"))({"count": "1"})
    lake.send("evolved", text, {"count__string": "1"})


PROTO = """syntax = "proto3";
import "google/protobuf/struct.proto";
import "google/protobuf/timestamp.proto";
message All {
  uint32 u32 = 1; fixed32 f32 = 2; uint64 u64 = 3; fixed64 f64 = 4; sint32 s32 = 5; optional int64 maybe = 6;
  oneof choice { string word = 7; bool flag = 8; }
  Colour colour = 9; repeated double reals = 10; map<int32, Part> parts = 11; bytes data = 12;
  google.protobuf.Timestamp moment = 13; google.protobuf.Struct free = 14; Tree tree = 15;
  // more
}
message Part { float weight = 1; }
message Tree { repeated Tree children = 1; }
enum Colour { RED = 0; BLUE = 1; }
"""


def protobuf(text, name, value):
    Path("sample.proto").write_text(text)
    imports = resources.files("grpc_tools") / "_proto"
    assert (
        protoc.main(
            [
                "protoc",
                "-I.",
                f"-I{imports}",
                "--include_imports",
                "-osample.pb",
                "sample.proto",
            ]
        )
        == 0
    )
    pool = descriptor_pool.DescriptorPool()
    for file in descriptor_pb2.FileDescriptorSet.FromString(
        Path("sample.pb").read_bytes()
    ).file:
        pool.Add(file)
    message = message_factory.GetMessageClass(pool.FindMessageTypeByName(name))()
    return json_format.ParseDict(value, message).SerializeToString()


def protobuf_types(lake, version):
    text = PROTO.replace("// more", "string added = 16;" if version else "")
    defaults = dict.fromkeys(["u32", "f32", "u64", "f64", "s32"], 0) | {
        "colour": "RED",
        "reals": [],
        "parts": {},
        "data": b"",
    }
    same = {
        "u32": 2**32 - 1,
        "f32": 2**32 - 1,
        "u64": 2**64 - 1,
        "f64": 2**63,
        "s32": -5,
        "maybe": 0,
        "flag": False,
        "colour": "BLUE",
        "reals": [0.5, -1],
    }
    if version:
        defaults["added"], same["added"] = "", "new"
    value = same | {
        "parts": {"-1": {"weight": 2}, "0": {}},
        "data": "/w==",
        "moment": MOMENT.isoformat(),
        "free": {"a": [True]},
        "tree": {"children": [{}]},
    }
    row = same | {
        "parts": {-1: {"weight": 2}, 0: {"weight": 0}},
        "data": b"\xff",
        "moment": MOMENT,
        "free": '{"a":[true]}',
        "tree": '{"children":[{"children":[]}]}',
    }
    for topic, start in both_modes(lake, "proto", "PROTOBUF", text, b"\0"):
        lake.send(topic, start + protobuf(text, "All", value), row)
        lake.send(topic, start, defaults)
        invalid(lake, topic, start + b"\x08", "truncated")
    second = prefix(register("proto", "PROTOBUF", text)) + b"\2\2"
    lake.send("proto", second + protobuf(text, "Part", {"weight": 3}), {"weight": 3})


def json_types(lake, version):
    cases = {
        "count": ({"type": "integer"}, 2**63 - 1),
        "ratio": ({"type": "number"}, 1),
        "first name": ({"type": ["string", "null"]}, 'a "b"\n'),
        "flag": ({"oneOf": [{"type": "null"}, {"type": "boolean"}]}, False),
        "state": ({"enum": ["on", "off"]}, "on"),
        "part": ({"$ref": "#/definitions/part"}, {"n": 1.0, "other": 2}, {"n": 1}),
        "tags": (array({"type": "string"}), ["a", "b"]),
        "free": ({"type": "object"}, {"b": 1, "a": []}, '{"b":1,"a":[]}'),
        "mixed": ({"type": ["string", "integer"]}, "1", '"1"'),
        "parent": ({"$ref": "#"}, {"count": 1}, '{"count":1}'),
    } | ({"added": ({"type": "string"}, "new")} if version else {})
    part = {"type": "object", "properties": {"n": {"type": "integer"}}}
    schema = {
        "type": "object",
        "properties": {key: it[0] for key, it in cases.items()},
        "definitions": {"part": part},
    }
    value = json.dumps({key: it[1] for key, it in cases.items()}).encode()
    for topic, start in both_modes(lake, "json", "JSON", schema, b""):
        # The schema does not name `part.other`.
        row = {key: it[-1] for key, it in cases.items()}
        lake.send(topic, start + value, row | {"kafka_value": start + value})
        lake.send(topic, start + b'{"flag":null}', {})
        invalid(lake, topic, start + b'{"count":"1"}', "count")
        invalid(
            lake, topic, start + b'{"count":1,"part":{"n":1e19}}', "range of a long"
        )


def both_modes(lake, topic, kind, schema, indexes):
    """Returns a topic for each schema mode, with the bytes in front of its payloads."""
    lake.config[f"iceberg.topic.{topic}_latest.mode"] = "value_schema_latest"
    register(f"{topic}_latest", kind, schema)
    return [
        (topic, prefix(register(topic, kind, schema)) + indexes),
        (f"{topic}_latest", b""),
    ]
