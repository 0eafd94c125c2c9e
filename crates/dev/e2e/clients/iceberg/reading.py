"""Scenarios in which other programs read and maintain the tables."""

import os
import re
import subprocess
import sys
import threading
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from pathlib import Path

import samples
from lake import BOUND, OTTLA, TIMEOUT, avro, ottla, record, until
from samples import MOMENT, decimal, logical

PAGE = (Path(__file__).parents[5] / "docs/operations/iceberg.md").read_text()


def block(language, index=0):
    return PAGE.split(f"```{language}\n")[index + 1].split("```")[0]


def page(lake):
    """Runs the page's five commands, on a free port."""
    lake.readers.connect()
    Path(".duckdbrc").write_text("SET autoinstall_known_extensions=false;\n")
    Path("ottla").symlink_to(OTTLA)
    os.environ["PATH"] = (
        f"{Path.cwd()}:{Path(sys.executable).parent}:{os.environ['PATH']}"
    )
    first, *others = block("sh").splitlines()
    assert len(others) == 4
    node = subprocess.Popen(
        [
            *BOUND,
            *first.removesuffix("&").split(),
            "--port",
            "0",
            "--ready-file",
            "ready",
        ]
    )
    until(Path("ready").exists)
    address = os.environ["OTTLA_BOOTSTRAP"] = (
        Path("ready").read_text().strip().split("=")[-1]
    )
    script = "\n".join(others).replace("localhost:9092", address)
    printed = subprocess.check_output(["sh", "-ec", script], text=True, timeout=TIMEOUT)
    node.terminate()
    assert (printed, node.wait(TIMEOUT)) == (block("text"), 0), printed


def progress(lake):
    lake.numbers("orders", 30_000)
    # An unknown id keeps the backfill going for five seconds.
    samples.invalid(lake, "orders", b"\0\0\0\1\0", "unknown")
    lake.flush()
    command = f"stty cols 120 rows 24; {OTTLA} iceberg run {lake.file()} --until-end"
    shown = subprocess.check_output(
        ["script", "-qec", command, "/dev/null"],
        env=os.environ | {"TERM": "xterm"},
        text=True,
        timeout=TIMEOUT,
    )
    assert re.search(r"\d+ of 30001 records \(\d+ %\)", shown), shown
    assert " of 30001" not in lake.copy({"iceberg.namespace": "piped"})


def types(lake):
    samples.raw(lake)
    samples.avro_types(lake)
    samples.avro_evolution(lake)
    writer = None
    for version in range(2):
        samples.protobuf_types(lake, version)
        samples.json_types(lake, version)
        lake.flush()
        writer = writer or lake.start()
        lake.await_commit(".*")
    writer.stop()
    for topic in lake.expected:
        # Iceberg for Spark rejects a table with a time column.
        lake.check(topic, spark=topic != "times")
    # The bounds of a file must not hide its rows, also after their column was widened.
    for topic, column, conditions in [
        (
            "avro",
            "flag",
            [
                "flag = true",
                "small < 0",
                "large > 5",
                "single = 1.5",
                "twice < 0",
                "d9 = -1.28",
                "d18 > 1.00",
                "d38 < -1.00",
                f"text = '{'ü' * 100}'",
                "born = '1969-12-31'",
                "data IS NOT NULL",
            ],
        ),
        (
            "evolved",
            "gone",
            ["Count = -1", "ratio = 0.5", "price = -1.25", "part.a = 1"],
        ),
    ]:
        for where in conditions:
            lake.readers.check(
                topic, [it for it in lake.expected[topic] if column in it], True, where
            )
    assert not list(lake.readers.table("avro").scan("kafka_offset > 100").plan_files())
    columns = {
        it.name: str(it.field_type)
        for it in lake.readers.table("proto").schema().fields
    }
    assert [columns[it] for it in ["u32", "u64", "s32", "moment"]] == [
        "long",
        "decimal(20, 0)",
        "int",
        "timestamptz",
    ]


def partitions(lake):
    """The catalog renumbers the fields of these tables, which start with nested columns."""
    schema = record(
        "R",
        part=record("P", a="int"),
        region=["null", "string"],
        n="int",
        flag="boolean",
        price=decimal(9),
        born=logical("int", "date"),
        seen=logical("long", "timestamp-micros"),
    )
    specs = {
        "plain": "()",
        "mixed": "(REGION, n, flag, price, kafka_partition)",
        "calendar": "(year(born), month(seen))",
        "clock": "(day(born), hour(seen))",
    }
    for topic, spec in specs.items():
        lake.config[f"iceberg.topic.{topic}.partition.spec"] = spec
        samples.invalid(lake, topic, b"first", "no schema id")
        encode = avro(topic, schema)
        for n, region in enumerate([None, "a/../b", "eu"]):
            value = {
                "part": {"a": n},
                "region": region,
                "n": n,
                "flag": n == 2,
                "price": Decimal(1 - n),
                "born": date(1971 - n, 12, 31),
                "seen": MOMENT - timedelta(days=40 * (2 - n)),
            }
            lake.send(topic, encode(value), value)
    lake.send("extreme", None, None, timestamp=2**62)
    lake.config["iceberg.topic.keys.partition.spec"] = "(kafka_key)"
    for key in [b"a" * 100_000, b"b"]:
        lake.send("keys", None, {"kafka_key": key}, key=key)
    lake.copy()
    lake.readers.check("keys", lake.expected["keys"], True, "kafka_key IS NOT NULL")
    keys = lake.readers.table("keys")
    assert len(keys.io.new_input(keys.current_snapshot().manifest_list)) < 10_000
    for topic, spec in specs.items():
        lake.check(topic, spark=True)
        # Without partitions, only the change of the schema ends a file.
        assert len(lake.readers.files(topic, "data")) == (2 if spec == "()" else 4)
        where = f"region = 'eu' AND n = 2 AND price = -1.00 AND born = '1969-12-31' AND seen = '{MOMENT.isoformat()}'"
        lake.readers.check(topic, lake.expected[topic][-1:], True, where)
    clamped = (
        lake.readers.table("extreme").scan().to_arrow()["kafka_timestamp"].cast("int64")
    )
    assert clamped.to_pylist() == [2**63 - 1]
    assert (
        len(
            lake.readers.duckdb(
                "extreme", "kafka_offset", "kafka_timestamp > '2030-01-01'"
            )
        )
        == 1
    )


def maintenance(lake):
    """Merged manifests, Spark's procedures and deletions, and both programs' expiry."""
    for _ in range(103):
        lake.numbers("orders", 3)
        lake.copy()
    table = lake.readers.table("orders")
    assert len(table.current_snapshot().manifests(table.io)) == 5
    lake.check(spark=True)
    sql = lake.readers.spark.sql
    sql("ALTER TABLE lake.kafka.orders CREATE TAG audit")
    # Only a REST catalog allows concurrent commits.
    done, writer = threading.Event(), lake.uri and lake.start()

    def feed():
        while not done.wait(0.5):
            lake.numbers("orders", 3)

    feeder = threading.Thread(target=feed, daemon=True)
    feeder.start()
    rewrite, expire, orphans = block("sql", 1).splitlines()
    assert sql(rewrite).first().rewritten_data_files_count >= 99
    assert (
        sql(expire.replace(")", f", older_than => TIMESTAMP '{datetime.now(UTC)}')"))
        .first()
        .deleted_manifest_lists_count
        > 100
    )
    sql(orphans)
    sql("ALTER TABLE lake.kafka.orders ADD COLUMN note string FIRST")
    sql("ALTER TABLE lake.kafka.orders ADD PARTITION FIELD bucket(4, n)")
    sql(
        "ALTER TABLE lake.kafka.orders SET TBLPROPERTIES ('write.delete.mode'='merge-on-read')"
    )
    sql("DELETE FROM lake.kafka.orders WHERE n = 7")
    done.set()
    feeder.join()
    if writer:
        assert "ERROR" not in writer.stop()
    data = lake.readers.files("orders", "data")
    lake.numbers("orders", 3, "added")
    lake.copy({"iceberg.snapshot.retention.ms": 0})
    lake.expected["orders"] = [it for it in lake.expected["orders"] if it["n"] != 7]
    lake.check(spark=True)
    assert len(lake.readers.table("orders").snapshots()) == 2
    assert (
        len(sql("SELECT n FROM lake.kafka.orders VERSION AS OF 'audit'").collect())
        == 309
    )
    assert data < lake.readers.files("orders", "data")


def compacted_topic(lake):
    """The table's next offset is removed by compaction."""
    configs = [
        "cleanup.policy=compact",
        "segment.ms=100",
        "min.cleanable.dirty.ratio=0",
    ]
    lake.create("state", 1, *[f"--config={it}" for it in configs])
    lake.config["iceberg.mode"] = "key_value"
    for n, (key, stays) in enumerate(
        [(b"a", True), (b"b", False), (b"b", False), (b"b", True), (b"c", True)]
    ):
        lake.send(
            "state",
            b"v",
            {"kafka_key": key, "kafka_value": b"v"} if stays else None,
            key=key,
            timestamp=1000 + 1000 * n,
        )
        lake.flush()
        if n == 0:
            lake.copy()
    until(lambda: len(ottla("consume", "state", "--until-end").split()) == 3)
    assert "skipped" not in lake.copy()
    lake.check()


def latest_rows(lake):
    """The page's view, in a table with times as longs that is partitioned by other tools' transforms."""
    encode = avro("orders", record("R", n="int", at=logical("int", "time-millis")))
    lake.config["iceberg.topic.orders.time.type"] = "long"

    def send(key, n):
        row = {"n": n, "at": n * 1000} if n else {}
        value = encode({"n": n, "at": n}) if n else None
        lake.send("orders", value, row | {"kafka_key": key}, key=key)

    for key, n in [(b"a", 1), (b"b", 2), (b"c", 3)]:
        send(key, n)
    lake.copy()
    sql = lake.readers.spark.sql
    for field in ["bucket(4, kafka_key)", "truncate(10, n)"]:
        sql(f"ALTER TABLE lake.kafka.orders ADD PARTITION FIELD {field}")
    for key, n in [(b"a", 14), (b"b", None), (b"d", 25), (None, 6)]:
        send(key, n)
    lake.copy()
    lake.check(spark=True)
    specs = sql("SELECT count(*) FROM lake.kafka.orders.files WHERE spec_id = 2")
    assert specs.first()[0] == 4
    # Spark skips the files of other buckets.
    found = sql("SELECT n FROM lake.kafka.orders WHERE kafka_key = X'61' AND n = 14")
    assert found.count() == 1
    sql(block("sql"))
    assert sorted(it.n for it in sql("SELECT n FROM latest_orders").collect()) == [
        3,
        14,
        25,
    ]
