"""Scenarios that bound the peak of the writer's resident memory."""

import random
import re
import time
from pathlib import Path

import samples
from lake import DAY_MS, avro, prefix, record, register

MIB = 1 << 20


def peak_of_copy(lake, topics, overrides):
    writer = lake.start(overrides)
    while any(writer.metric("lag_records", it) != 0 for it in topics):
        time.sleep(0.5)
    peak = (
        int(
            re.search(
                r"VmHWM:\s+(\d+)", Path(f"/proc/{writer.pid}/status").read_text()
            )[1]
        )
        << 10
    )
    writer.stop()
    print(f"peak of {peak // MIB} MiB")
    return peak


def backfill(lake):
    """Ten times the default buffer, incompressible: half in one day, and half across 500 days at once."""
    count, encode = 10 * 256 * 256, avro("orders", record("R", n="long", data="bytes"))
    lake.create("orders", 4)
    for n in range(count):
        day = 0 if n < count // 2 else n % 500
        lake.producer.produce(
            "orders",
            encode({"n": n, "data": random.randbytes(4096)}),
            timestamp=1 + day * DAY_MS,
        )
        if n % 10_000 == 0:
            lake.flush()
    assert (
        peak_of_copy(lake, ["orders"], {"iceberg.target.lag.ms": 60_000})
        < 2 * 256 * MIB
    )
    assert lake.readers.duckdb(
        "orders", "count(*) AS a, count(DISTINCT n) AS b"
    ).to_pylist() == [{"a": count, "b": count}]


def many_tables(lake):
    """Twelve tables share the default buffer, and upload at the same time."""
    topics, count = [f"t{n}" for n in range(12)], 1000
    for topic in topics:
        for _ in range(count):
            lake.send(topic, random.randbytes(100_000), None)
        lake.flush()
    configs = {"iceberg.mode": "key_value", "iceberg.target.lag.ms": 30_000}
    assert peak_of_copy(lake, topics, configs) < 2 * 256 * MIB
    assert all(len(lake.readers.duckdb(it, "kafka_offset")) == count for it in topics)


def sparse_rows(lake):
    """Small records that stand for very many cells."""
    wide = {
        "type": "object",
        "properties": {f"c{n}": {"type": "integer"} for n in range(1900)},
    }
    start = prefix(register("wide", "JSON", wide))
    for n in range(60_000):
        lake.send(
            "wide",
            start + b'{"c7":1}',
            None,
            timestamp=1 + (n if n < 50 else 0) * DAY_MS,
        )
    start = prefix(register("nested", "JSON", samples.array(wide)))
    for length in [500] * 20 + [300_000]:
        lake.send("nested", start + b"[" + b",".join([b"{}"] * length) + b"]", None)
    assert (
        peak_of_copy(lake, ["wide", "nested"], {"iceberg.buffer.bytes": 16 * MIB})
        < 200 * MIB
    )
    assert len(lake.readers.duckdb("wide", "c7", "c7 = 1")) == 60_000
    errors = lake.readers.duckdb("nested", "kafka_error")["kafka_error"]
    assert errors.null_count == 20 and "too large" in str(errors.drop_null()[0])
