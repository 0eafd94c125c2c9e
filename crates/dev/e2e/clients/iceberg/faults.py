"""Scenarios with crashes, lost responses, competing writers and outages."""

import itertools
import threading
import time

import samples
from lake import TIMEOUT, avro, prefix, record, until
from proxy import CATALOG, REGISTRY, STORE, error, intercept, reply


def kills(lake):
    """Kills the writer after each of its writes in turn: from a table's creation to its expiry."""
    left, killed_after, deleted = 0, [], []

    def react(request):
        nonlocal left
        response = request.forward()
        if request.command == "DELETE":
            deleted.append(request.path)
        if request.command != "GET" and (left := left - 1) == 0:
            killed_after.append(
                "commit" if request.is_commit() else f"{request.command} {request.path}"
            )
            writer.kill()
            return None
        return response

    faulty = intercept(lake, react, STORE, CATALOG)
    for is_new in [True, False]:
        for step in itertools.count(1):
            topic = f"new{step}" if is_new else "new1"
            configs = faulty | {
                "iceberg.topics": topic,
                "iceberg.snapshot.retention.ms": 0,
                "iceberg.target.lag.ms": 600_000,
            }
            lake.numbers(topic, 6, f"column{step}")
            left = step
            writer = lake.start(configs, "--until-end")
            if writer.wait(TIMEOUT) == 0:
                break
            assert writer.returncode == -9
            lake.copy(configs)
            lake.check(topic)
    lake.check(spark=True)
    for step in [".parquet", "-m0.avro", "/snap-", "commit", "DELETE"]:
        assert any(step in it for it in killed_after), killed_after
    assert any("/snap-" in it for it in deleted) and not any(
        "/data/" in it for it in deleted
    )


def lost_responses(lake):
    held, faults = [], []

    def fail_after(response):
        return lambda request: request.forward() and response

    def replay(request):
        request.forward()
        return request.forward()

    def deliver_late(request):
        """The commit that seemed to have failed arrives just before its repetition."""
        held.pop().forward()
        return request.forward()

    def react(request):
        return (
            faults.pop(0)(request)
            if faults and request.is_commit()
            else request.forward()
        )

    configs = intercept(lake, react, STORE, CATALOG) | {
        "iceberg.partition.spec": "()",
        "iceberg.target.lag.ms": 600_000,
    }
    rounds = [
        [fail_after(None)],
        [replay],
        [held.append, deliver_late],
        [lambda _: error(503, "down")] * 4,
    ]
    rounds += [[fail_after(error(status, "lost"))] for status in [400, 409, 500, 504]]
    for count, injected in enumerate(rounds, 1):
        faults += injected
        lake.numbers("orders", 9)
        lake.copy(configs)
        assert not faults
        lake.check(spark=count == len(rounds))
        assert (
            len(lake.readers.files("orders", "data"))
            == len(lake.readers.table("orders").snapshots())
            == count
        )


def two_writers(lake):
    lake.numbers("orders", 3)
    writers = [lake.start({"iceberg.snapshot.retention.ms": 2000}) for _ in range(2)]
    for version in range(10):
        for _ in range(10):
            lake.numbers("orders", 30, f"column{version}")
        lake.await_commit("orders")
    logs = "".join(writer.stop() for writer in writers)
    assert "another writer" in logs and "ERROR" not in logs
    lake.check(spark=True)


def stale_writer(lake):
    """A commit is delayed until, without a catalog server, its version has been deleted."""
    arrived, released, statuses = threading.Event(), threading.Event(), []

    def react(request):
        if not request.is_commit() or arrived.is_set():
            return request.forward()
        arrived.set()
        released.wait()
        response = request.forward()
        statuses.append(response[0])
        return response

    lake.numbers("orders", 3)
    patient = {"request.timeout.ms": 900_000, "remote.storage.option.timeout": "900s"}
    stale = lake.start(intercept(lake, react, STORE, CATALOG) | patient)
    assert arrived.wait(TIMEOUT)
    for _ in range(2 if lake.uri else 102):
        lake.numbers("orders", 3)
        lake.copy()
    released.set()
    until(lambda: "another writer" in stale.log())
    assert statuses == [409 if lake.uri else 200]
    assert "committed table" not in stale.log().split("another writer")[0]
    lake.check()
    lake.numbers("orders", 3)
    lake.await_commit("orders")
    stale.stop()
    lake.check()
    if not lake.uri:
        assert (
            sum(
                it.endswith(".metadata.json")
                for it in lake.readers.files("orders", "metadata")
            )
            == 100
        )


def outages(lake):
    down, failures = None, []

    def react(request):
        if request.server.config != down:
            return request.forward()
        failures.append(request.path)
        # A gateway's 404 says nothing about a schema, a file or a table.
        return [None, error(500, "down"), reply(404, {"error": "Not Found"})][
            len(failures) % 3
        ]

    lake.config["iceberg.topic.raw.mode"] = "key_value"
    writer = lake.start(intercept(lake, react, STORE, CATALOG, REGISTRY))
    for version, service in enumerate([CATALOG, STORE, REGISTRY, CATALOG]):
        down = service
        failures.clear()
        lake.numbers("orders", 30, f"column{version}")
        until(lambda: len(failures) > 6)
        if service == REGISTRY:
            lake.send("raw", b"x", {"kafka_value": b"x"})
            lake.flush()
            lake.await_commit("raw")
            until(lambda: writer.metric("lag_records", "orders") == 30)
        down = None
        lake.await_commit("orders")
    assert (
        writer.metric("invalid_records_total", "orders")
        == writer.metric("stopped", "orders")
        == 0
    )
    assert "retrying" in writer.stop()
    lake.check()


def lagging_registry(lake):
    """A schema that is unknown for three seconds follows more unknown ids than a cache would look up."""
    value, first_lookups = avro("orders", record("R", n="int"))({"n": 1}), {}
    for schema_id in range(1000, 1300):
        samples.invalid(
            lake, "orders", prefix(schema_id), f"schema {schema_id} is unknown"
        )
    lake.send("orders", value, {"n": 1})

    def react(request):
        first = first_lookups.setdefault(request.path.split("?")[0], time.monotonic())
        if time.monotonic() < first + 3:
            return reply(404, {"error_code": 40403, "message": "Schema not found"})
        return request.forward()

    # A wait for each id would exceed the timeout.
    lake.copy(intercept(lake, react, REGISTRY))
    lake.check()
