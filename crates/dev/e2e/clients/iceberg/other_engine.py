"""Another engine changes a table at random, while the writer copies and the catalog fails at times."""

import contextlib
import os
import random
import re
import subprocess
import time

from lake import OTTLA, TIMEOUT, http, ottla, until
from proxy import CATALOG, error, intercept
from pyiceberg.exceptions import CommitFailedException, ValidationException
from pyiceberg.transforms import IdentityTransform
from pyiceberg.types import IntegerType
from readers import compare

STEPS = 14


class Catalog:
    """Fails requests and loses responses at random, and rejects all commits while it is down."""

    def __init__(self, seed):
        self.chance, self.is_down, self.rejected = random.Random(seed), False, 0

    def react(self, request):
        if self.is_down and request.command == "POST":
            self.rejected += 1
            return error(503, "down")
        if self.chance.random() < 0.1:
            return error(503, "down")
        response = request.forward()
        return None if self.chance.random() < 0.1 else response

    def await_rejections(self, count):
        before = self.rejected
        until(lambda: self.rejected >= before + count)


class Engine:
    """Each method without an underscore is one kind of change."""

    def __init__(self, lake, topic, chance, catalog):
        self.lake, self.topic, self.chance, self.catalog = lake, topic, chance, catalog
        self.url = f"{lake.uri}/v1/namespaces/kafka/tables/{topic}"
        # The numbers that have ever been deleted, and those that must be absent now.
        self.deletable, self.deleted = set(), set()
        self.properties, self.without_note = [], set()

    def _table(self):
        return self.lake.readers.table(self.topic)

    def _update(self, *updates):
        http(self.url, {"requirements": [], "updates": list(updates)})

    def add_column(self):
        with self._table().update_schema() as schema:
            schema.add_column(f"own{self.chance.getrandbits(32)}", IntegerType())

    def renew_column(self):
        """Replaces `note` with an empty column. The rows from before lose their values."""
        with self._table().update_schema() as schema:
            schema.delete_column("note")
        with contextlib.suppress(ValueError), self._table().update_schema() as schema:
            schema.add_column("note", IntegerType())
        for row in self._table().scan().to_arrow().to_pylist():
            if row["note"] is None:
                self.without_note.add(row["n"])

    def change_spec(self):
        table = self._table()
        with table.update_spec() as spec:
            if any(it.name == "kafka_partition" for it in table.spec().fields):
                spec.remove_field("kafka_partition")
            else:
                spec.add_field(
                    "kafka_partition", IdentityTransform(), "kafka_partition"
                )

    def compact(self):
        table = self._table()
        table.overwrite(table.scan().to_arrow().cast(table.schema().as_arrow()))

    def delete(self):
        """Deletes one row, but not the last of its partition."""
        table = self._table()
        numbers = table.scan().to_arrow()["n"].to_pylist()
        if numbers := [n for n in numbers if n + 3 in numbers]:
            number = self.chance.choice(sorted(numbers))
            self.deletable.add(number)
            table.delete(f"n = {number}")
            self.deleted.add(number)

    def expire(self):
        """Expires all snapshots but the current one, and removes the specs that it does not use."""
        table = self._table()
        current = table.current_snapshot()
        old = [it.snapshot_id for it in table.snapshots() if it != current]
        if old:
            table.maintenance.expire_snapshots().by_ids(old).commit()
        used = {it.partition_spec_id for it in current.manifests(table.io)}
        unused = list(table.specs().keys() - used - {table.spec().spec_id})
        fence = {
            "type": "assert-ref-snapshot-id",
            "ref": "main",
            "snapshot-id": current.snapshot_id,
        }
        update = {"action": "remove-partition-specs", "spec-ids": unused}
        with contextlib.suppress(OSError):
            http(self.url, {"requirements": [fence], "updates": [update]})

    def remove_orphans(self):
        """Deletes the data files that wait for a commit, which fails meanwhile."""
        self.catalog.is_down = True
        self.lake.numbers(self.topic, 6, "note")
        self.catalog.await_rejections(1)
        table = self._table()
        used = {
            task.file.file_path.rsplit("/", 1)[1]
            for it in table.snapshots()
            for task in table.scan(snapshot_id=it.snapshot_id).plan_files()
        }
        for name in self.lake.readers.files(self.topic, "data") - used:
            if name.endswith(".parquet"):
                table.io.delete(f"{table.location()}/data/{name}")
        # An attempt that has checked its files already must not pass. Real tools delete only files that are days old.
        self.catalog.await_rejections(2)
        self.catalog.is_down = False

    def roll_back(self):
        table = self._table()
        ancestors, snapshot = [], table.current_snapshot()
        while snapshot := table.snapshot_by_id(snapshot.parent_snapshot_id):
            ancestors.append(snapshot.snapshot_id)
        if ancestors:
            ref = {"ref-name": "main", "type": "branch"}
            target = {"snapshot-id": self.chance.choice(ancestors)}
            self._update({"action": "set-snapshot-ref"} | ref | target)
            self.deleted.clear()

    def restore_properties(self):
        old = self.chance.choice(self.properties)
        self._update({"action": "set-properties", "updates": old})


HARMLESS = [
    "add_column",
    "renew_column",
    "change_spec",
    "compact",
    "delete",
    "expire",
    "remove_orphans",
]
MAY_STOP = ["roll_back", "restore_properties"]


def one_run(lake, seed):
    topic, chance, catalog = f"seed{seed}", random.Random(seed), Catalog(seed)
    engine = Engine(lake, topic, chance, catalog)
    lake.numbers(topic, 6, "note")
    configs = {"iceberg.topics": topic, "iceberg.partition.spec": "()"}
    file, faulty = lake.file(configs), configs | intercept(lake, catalog.react, CATALOG)
    lake.copy(configs)
    writer, changes = lake.start(faulty), []
    for _ in range(STEPS):
        engine.properties.append(engine._table().properties)
        lake.numbers(topic, 6, "note")
        time.sleep(chance.random())
        changes.append(chance.choice(HARMLESS + MAY_STOP))
        with contextlib.suppress(CommitFailedException, ValidationException):
            getattr(engine, changes[-1])()
        status = subprocess.run(
            [OTTLA, "iceberg", "status", file],
            capture_output=True,
            text=True,
            check=False,
            timeout=TIMEOUT,
        )
        if status.returncode:
            assert changes[-1] in MAY_STOP, (changes, status.stderr)
            writer.kill()
            repair = re.search("`ottla (.*)`", status.stderr)[1]
            ottla(*repair.replace("FILE", str(file)).split(), "--yes")
            writer = lake.start(faulty)
        assert writer.poll() is None, changes
    lake.await_commit(topic)
    writer.stop()
    check(lake, engine)
    return changes


def check(lake, engine):
    rows = engine._table().scan().to_arrow()
    present = {it["n"]: it for it in rows.to_pylist()}
    assert not engine.deleted & present.keys()
    expected = [
        it
        | ({"note": present[it["n"]]["note"]} if it["n"] in engine.without_note else {})
        for it in lake.expected[engine.topic]
        if it["n"] in present or it["n"] not in engine.deletable
    ]
    compare("PyIceberg", rows, expected)
    compare("DuckDB", lake.readers.duckdb(engine.topic), expected)


def random_changes(lake):
    """ICEBERG_SEED repeats the choices of a run, but not its timing."""
    first = int(os.environ.get("ICEBERG_SEED", random.getrandbits(30)))
    for seed in range(first, first + 3):
        print(f"ICEBERG_SEED={seed}", flush=True)
        print(*one_run(lake, seed))
