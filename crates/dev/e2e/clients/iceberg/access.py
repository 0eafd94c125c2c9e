"""Scenarios about credentials, and about servers that cannot be used or trusted."""

import json
import os
import re
import ssl
import subprocess
from pathlib import Path
from urllib.parse import parse_qs

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from lake import http, until
from proxy import CATALOG, REGISTRY, STORE, error, intercept, reply
from readers import KEY, SECRET


def store_without_conditions(lake):
    """Imitates a server that accepts every write, whatever its condition."""

    def react(request):
        response = request.forward()
        return (200, {"etag": '"1"'}, b"") if response[0] == 412 else response

    lake.numbers("orders", 3)
    log = lake.copy(intercept(lake, react, STORE), code=1)
    assert "ignores conditional writes" in log and "created" not in log


def permanent_errors(lake):
    followed, outside = [], Path.cwd() / "outside"
    elsewhere = intercept(lake, followed.append, CATALOG)[CATALOG]

    def react(request):
        if request.path.endswith("/denied"):
            return error(403, f"not allowed with {request.headers['authorization']}")
        if request.path.endswith("/redirected"):
            return reply(307, {}, location=elsewhere + request.path)
        status, headers, body = request.forward()
        return (
            status,
            headers,
            body.replace(f"{lake.url}/kafka/local".encode(), outside.as_uri().encode()),
        )

    causes = {
        "denied": "403: not allowed",
        "redirected": "redirects",
        "local": "outside",
        "dropped": "no longer exists",
    }
    for topic in [*causes, "healthy"]:
        lake.numbers(topic, 3)
    configs = intercept(lake, react, CATALOG) | {"iceberg.catalog.token": "very-secret"}
    writer = lake.start(configs)
    lake.await_commit("dropped")
    http(f"{lake.uri}/v1/namespaces/kafka/tables/dropped", method="DELETE")
    lake.numbers("dropped", 3)
    until(lambda: all(writer.metric("stopped", it) for it in causes))
    lake.numbers("healthy", 3)
    lake.await_commit("healthy")
    log = writer.stop()
    for topic, cause in causes.items():
        assert re.search(f"ERROR.*{cause}.*{topic}", log), topic
    assert not followed and not outside.exists() and "very-secret" not in log
    lake.check("healthy")
    lake.copy(configs, code=1)
    lake.start(configs | {"iceberg.topics": "denied|local"}).finish(1)


def https(lake):
    command = "openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=catalog"
    extensions = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    subprocess.run(f"{command} {extensions}".split(), check=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("cert.pem", "key.pem")
    configs = intercept(lake, lambda request: request.forward(), CATALOG, tls=tls)
    lake.numbers("orders", 3)
    assert "certificate" in lake.copy(configs, code=1)
    os.environ["SSL_CERT_FILE"] = str(Path("cert.pem").resolve())
    lake.copy(configs)
    lake.check()


def oauth(lake):
    """Each token is valid for three requests."""
    issued, uses = 0, 0
    form = {
        "grant_type": ["client_credentials"],
        "client_id": ["me"],
        "client_secret": ["a&b:c"],
        "scope": ["ROLE:ALL"],
    }

    def react(request):
        nonlocal issued, uses
        if request.path == "/v1/oauth/tokens":
            if parse_qs(request.body.decode()) != form:
                return reply(401, {"error": "invalid_client"})
            issued, uses = issued + 1, 0
            return reply(200, {"access_token": f"token{issued}", "expires_in": 3600})
        uses += 1
        is_valid = (
            uses <= 3 and request.headers["authorization"] == f"Bearer token{issued}"
        )
        return request.forward() if is_valid else error(401, "expired")

    lake.numbers("orders", 3)
    configs = intercept(lake, react, CATALOG) | {"iceberg.catalog.scope": "ROLE:ALL"}
    assert "invalid_client" in lake.copy(
        configs | {"iceberg.catalog.credential": "me:wrong"}, code=1
    )
    lake.copy(configs | {"iceberg.catalog.credential": "me:a&b:c"})
    assert issued > 1
    lake.check()


def signatures(lake):
    """Every signature equals botocore's, also with an encoded prefix like that of S3 Tables."""
    signer, methods = (
        SigV4Auth(Credentials(KEY, SECRET), "s3tables", "eu-west-1"),
        set(),
    )
    warehouse, encoded = (
        "arn:aws:s3tables:bucket/a b",
        "arn%3Aaws%3As3tables%3Abucket%2Fa%20b",
    )

    def react(request):
        names, signature = re.search(
            "SignedHeaders=(.*), Signature=(.*)", request.headers["authorization"]
        ).groups()
        headers = {name: request.headers[name] for name in names.split(";")}
        copy = AWSRequest(
            request.command,
            f"http://{headers['host']}{request.path}",
            headers,
            request.body,
        )
        copy.context["timestamp"] = headers["x-amz-date"]
        expected = signer.signature(
            signer.string_to_sign(copy, signer.canonical_request(copy)), copy
        )
        if (signature, headers["x-amz-content-sha256"]) != (
            expected,
            signer.payload(copy),
        ):
            return error(403, "wrong signature")
        methods.add(request.command)
        if request.path == f"/v1/config?warehouse={encoded}":
            return reply(
                200,
                json.loads(request.forward()[2]) | {"overrides": {"prefix": encoded}},
            )
        request.path = "/v1/" + request.path.removeprefix(f"/v1/{encoded}/")
        return request.forward()

    lake.numbers("orders", 3)
    configs = {
        "signing-name": "s3tables",
        "signing-region": "eu-west-1",
        "warehouse": warehouse,
    }
    lake.copy(
        intercept(lake, react, CATALOG)
        | {f"iceberg.catalog.{key}": it for key, it in configs.items()}
    )
    assert methods == {"GET", "POST"}
    lake.check()


def short_refusals(lake):
    """Each server refuses the only table for a while. The process continues without a restart."""
    refusing = None

    def react(request):
        if request.server.config != refusing:
            return request.forward()
        refusals.append(request.path)
        return response

    os.environ["OTTLA_TEST_TIMERS"] = "IcebergRefusal=500"
    lake.numbers("orders", 3)
    writer = lake.start(intercept(lake, react, CATALOG, STORE, REGISTRY))
    lake.await_commit("orders")
    gateway = reply(404, {"message": "no route"})
    cases = [(it, error(403, "no")) for it in [CATALOG, STORE, REGISTRY]]
    cases.append((CATALOG, error(404, "no")))
    for version, (service, response) in enumerate([*cases, (CATALOG, gateway)]):
        refusals, refusing = [], service
        lake.numbers("orders", 3, f"column{version}")
        until(lambda refusals=refusals: len(refusals) > 2)
        assert writer.metric("stopped", "orders") == (response != gateway)
        refusing = None
        lake.await_commit("orders")
        until(lambda: writer.metric("stopped", "orders") == 0)
    assert "no longer exists" not in writer.stop()
    lake.check()
