"""
The demo's service C{web}, which knows nothing of the mesh. Its arguments are a name, a port, and the upstreams' ports.

It responds with its name, followed by the response of the first upstream that works. C{/health} asks no upstream.
"""

from __future__ import annotations

import sys
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

from txconsul.testing.process_cluster import HOST, fetch
from txconsul.testing.supervisor import ClusterError


class _Server(ThreadingTCPServer):
    allow_reuse_address = True


class _Request(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        name, _, *upstreams = sys.argv[1:]
        status, text = 200, f"{name}\n"
        for port in () if self.path == "/health" else upstreams:
            try:
                status, text = 200, f"{name} reached {fetch(int(port), 'GET', '/').decode()}"
                break
            except ClusterError as error:
                status, text = 502, f"{name} cannot reach its upstream: {error}\n"
        self.send_response(status)
        self.send_header("Content-Type", "text/plain")
        self.send_header("Content-Length", str(len(text.encode())))
        self.end_headers()
        self.wfile.write(text.encode())

    def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
        if getattr(self, "path", "") != "/health":
            super().log_request(code, size)


if __name__ == "__main__":
    _Server((HOST, int(sys.argv[2])), _Request).serve_forever()
