"""An HTTP proxy in front of one of the test's servers, whose requests a scenario handles."""

import contextlib
import json
import threading
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

STORE, CATALOG, REGISTRY = (
    "remote.storage.endpoint",
    "iceberg.catalog.uri",
    "schema.registry.url",
)


def reply(status, body, **headers):
    return status, headers, json.dumps(body).encode()


def error(status, message):
    return reply(
        status, {"error": {"message": message, "type": "Injected", "code": status}}
    )


class Request(BaseHTTPRequestHandler):
    def forward(self):
        with contextlib.closing(HTTPConnection(self.server.target)) as connection:
            connection.request(
                self.command, self.path, self.body or None, dict(self.headers)
            )
            response = connection.getresponse()
            return response.status, dict(response.headers), response.read()

    def is_commit(self):
        """Returns whether the request adds a snapshot, or stores a version that has one."""
        return b'"manifest-list"' in self.body

    def serve(self):
        self.body = self.rfile.read(int(self.headers.get("content-length", 0)))
        if response := self.server.react(self):
            status, headers, body = response
            with contextlib.suppress(ConnectionError):
                self.send_response_only(status)
                for name, value in headers.items():
                    if name.lower() not in (
                        "content-length",
                        "transfer-encoding",
                        "connection",
                    ):
                        self.send_header(name, value)
                self.send_header("content-length", str(len(body)))
                self.send_header("connection", "close")
                self.end_headers()
                self.wfile.write(body)

    do_GET = do_PUT = do_POST = do_DELETE = serve


def intercept(lake, react, *configs, tls=None):
    """Returns configs that lead through `react`, which returns a response, or None to disconnect."""
    overrides = {}
    for name in lake.config.keys() & configs:
        server = ThreadingHTTPServer(("127.0.0.1", 0), Request)
        server.target, server.react, server.config = (
            lake.config[name].removeprefix("http://"),
            react,
            name,
        )
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        overrides[name] = (
            f"{'https' if tls else 'http'}://127.0.0.1:{server.server_port}"
        )
    return overrides
