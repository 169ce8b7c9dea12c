"""
The program of the demo's services. Its arguments are a name, a port, and optionally the port of an upstream.

It responds with its name, followed by the upstream's response. C{/health} does not ask the upstream.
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
        name, _, *upstream = sys.argv[1:]
        status, text = 200, f"{name}\n"
        if upstream and self.path != "/health":
            try:
                text = f"{name} reached {fetch(int(upstream[0]), 'GET', '/').decode()}"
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
