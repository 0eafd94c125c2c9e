"""Scenarios in which a catalog or a store responds differently from Apache Iceberg's and MinIO."""

import json
import os
import subprocess

from lake import OTTLA, TIMEOUT, http, until
from proxy import CATALOG, STORE, error, intercept, reply


def status(lake, configs):
    command = [OTTLA, "iceberg", "status", lake.file(configs)]
    return subprocess.run(
        command, capture_output=True, text=True, timeout=TIMEOUT, check=False
    )


def missing_tables(lake):
    """Unity Catalog and OneLake have not used Java's name for a missing table."""
    errors = {"unity": {"code": 404, "type": "BaseException"}, "onelake": {"code": 404}}
    hidden = None

    def react(request):
        if "warehouse=typo" in request.path:
            return reply(
                404, {"error": {"code": 404, "type": "NoSuchWarehouseException"}}
            )
        response, table = request.forward(), request.path.rsplit("/", 1)[1]
        if table in errors and (response[0] == 404 or table == hidden):
            return reply(404, {"error": errors[table]})
        return response

    for topic in errors:
        lake.numbers(topic, 3)
    configs = intercept(lake, react, CATALOG)
    assert status(lake, configs).returncode == 0
    log = lake.copy(configs | {"iceberg.catalog.warehouse": "typo"}, code=1)
    assert "check iceberg.catalog.warehouse" in log
    lake.copy(configs)
    lake.check()

    # The creation finds that the table exists.
    hidden = "unity"
    assert "status 404" in lake.copy(configs, code=1)
    lake.check()


def outdated_version(lake):
    """A cache responds once with the version before the last commit."""
    versions, is_stale = [], False

    def react(request):
        nonlocal is_stale
        is_orders = request.path.endswith("/orders")
        if is_orders and request.command == "GET" and is_stale:
            is_stale = False
            return versions[-2]
        response = request.forward()
        if is_orders and request.is_commit():
            versions.append(response)
        return response

    os.environ["OTTLA_TEST_TIMERS"] = "IcebergRefusal=500"
    lake.numbers("other", 3)
    writer = lake.start(intercept(lake, react, CATALOG))
    for _ in range(2):
        lake.numbers("orders", 3)
        lake.await_commit("orders")
    is_stale = True
    lake.numbers("orders", 3)
    until(lambda: "the table continues" in writer.log())
    lake.await_commit("orders")
    writer.stop()
    lake.check()


def rejected_commits(lake):
    """`status` may read the table, and the writer may not commit."""
    rejects = False

    def react(request):
        return (
            error(403, "read-only")
            if rejects and request.is_commit()
            else request.forward()
        )

    os.environ["OTTLA_TEST_TIMERS"] = "IcebergRefusal=500"
    lake.numbers("orders", 3)
    configs = intercept(lake, react, CATALOG)
    writer = lake.start(configs)
    lake.await_commit("orders")
    rejects = True
    lake.numbers("orders", 3)
    until(lambda: writer.metric("stopped", "orders"))
    result = status(lake, configs)
    assert result.returncode == 1 and "403: read-only" in result.stderr, result
    rejects = False
    until(lambda: status(lake, configs).returncode == 0)
    writer.stop()
    lake.check()


def large_metadata(lake):
    """Each snapshot is padded to the size of a thousand with the offsets of 200 partitions."""

    def react(request):
        if request.is_commit():
            body = json.loads(request.body)
            body["updates"][0]["snapshot"]["summary"]["padding"] = "x" * (5 << 20)
            request.body = json.dumps(body).encode()
            request.headers.replace_header("content-length", str(len(request.body)))
        return request.forward()

    configs, logs = intercept(lake, react, CATALOG), ""
    for _ in range(5):
        lake.numbers("orders", 3)
        logs += lake.copy(configs)
        assert len(http(f"{lake.uri}/v1/namespaces/kafka/tables/orders")) < 16 << 20
    assert "before their retention ends" in logs
    lake.check()


def denied_versions(lake):
    """S3 denies a missing key to a caller that may not list."""

    def react(request):
        if request.path.endswith(".metadata.json"):
            return 403, {}, b"<Error><Code>AccessDenied</Code></Error>"
        return request.forward()

    lake.numbers("orders", 3)
    lake.copy()
    url = f"{lake.uri}/v1/namespaces/kafka/tables/orders"
    own = json.loads(http(url))["metadata"]["snapshots"][0]
    other = own | {
        "snapshot-id": 1,
        "parent-snapshot-id": own["snapshot-id"],
        "sequence-number": own["sequence-number"] + 2,
        "summary": {"operation": "replace"},
    }
    for updates in [
        [
            {"action": "add-snapshot", "snapshot": other},
            {
                "action": "set-snapshot-ref",
                "ref-name": "main",
                "type": "branch",
                "snapshot-id": 1,
            },
        ],
        [{"action": "remove-snapshots", "snapshot-ids": [own["snapshot-id"]]}],
    ]:
        http(url, {"requirements": [], "updates": updates})
    lake.numbers("orders", 3)
    assert "cannot rule out a rollback" in lake.copy(intercept(lake, react, STORE))
    lake.check()
