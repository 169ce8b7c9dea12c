"""
What short answers cost in the API: CPU microseconds a request, without sockets and without Raft.

    python -m benchmarks.short_answers [--beside DIRECTORY] [--rounds 15] [--only recurse,keys] [--anew]

With --beside, the code in that directory (a worktree of another commit) is measured in the same run, by turns, and the
last column is this code's cost divided by the other's. Of all rounds, the lowest figure counts. With --anew, no request
finds the body of the one before, as if the rows had changed meanwhile.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import time
from pathlib import Path

#: Method, path and body of each work.
WORKS: dict[str, tuple[str, str, bytes]] = {
    "kv-get": ("GET", "/v1/kv/few/1", b""),
    "kv-put": ("PUT", "/v1/kv/put", b"value"),
    "recurse": ("GET", "/v1/kv/few/?recurse", b""),
    "keys": ("GET", "/v1/kv/few/?keys", b""),
    "keys-separator": ("GET", "/v1/kv/?keys&separator=/", b""),
    "catalog-nodes": ("GET", "/v1/catalog/nodes", b""),
    "catalog-node": ("GET", "/v1/catalog/node/one", b""),
    "catalog-service": ("GET", "/v1/catalog/service/web", b""),
    "health-node": ("GET", "/v1/health/node/one", b""),
    "health-service": ("GET", "/v1/health/service/web", b""),
    "health-state": ("GET", "/v1/health/state/any", b""),
    "ui-nodes": ("GET", "/v1/internal/ui/nodes", b""),
    "ui-node": ("GET", "/v1/internal/ui/node/one", b""),
    "ui-services": ("GET", "/v1/internal/ui/services", b""),
    "txn-get": ("PUT", "/v1/txn", b'[{"KV":{"Verb":"get","Key":"few/1"}},{"KV":{"Verb":"get","Key":"few/2"}}]'),
    "txn-set": ("PUT", "/v1/txn", b'[{"KV":{"Verb":"set","Key":"txn","Value":"dmFsdWU="}}]'),
}
#: Requests in one round.
REQUESTS = 2000


def serve(anew: bool) -> None:
    """Measure each work that is named on standard input, and print its cost."""
    from tests.api.test_request_dispatch import Asking
    from txconsul.http.request import Request

    asking = Asking()
    for number in range(5):
        asking.ask("PUT", f"/v1/kv/few/{number}", b"value")
        service = {"ID": f"web{number}", "Service": "web", "Port": 80, "Tags": ["a"]}
        check = {"CheckID": f"check{number}", "Name": "alive", "Status": "passing", "ServiceID": f"web{number}"}
        body = {"Node": "one", "Address": "10.0.0.1", "Service": service, "Check": check}
        assert asking.ask("PUT", "/v1/catalog/register", json.dumps(body).encode()).status == 200
    for line in sys.stdin:
        method, path, body_sent = WORKS[line.strip()]
        assert asking.ask(method, path, body_sent).status == 200, path
        # as a connection gives it: a request without body that came before is known by its bytes
        seen = b"" if body_sent else path.encode()
        request = Request(method.encode(), path.encode(), {}, "127.0.0.1:4000", body=body_sent)
        request.seen = seen
        asking.api(request)
        call = asking.api._calls.get(seen)
        nothing = (None, b"")
        began = time.process_time()
        for _ in range(REQUESTS):
            if anew and call is not None:
                call.shown = nothing
            asking.api(request)
        print((time.process_time() - began) / REQUESTS * 1e6, flush=True)


class Measured:
    """A process with the code of one directory."""

    def __init__(self, directory: Path, anew: bool) -> None:
        self._process = subprocess.Popen(
            [sys.executable, __file__, "--serve", *["--anew"] * anew],
            env={**os.environ, "PYTHONPATH": str(directory), "PYTHONHASHSEED": "0"},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def cost(self, work: str) -> float:
        """CPU microseconds a request, once."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        print(work, file=self._process.stdin, flush=True)
        return float(self._process.stdout.readline())

    def stop(self) -> None:
        """End the process."""
        self._process.communicate()


def main() -> int:
    """Measure what was asked for."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--beside", type=Path)
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--only", default=",".join(WORKS))
    parser.add_argument("--anew", action="store_true")
    parser.add_argument("--serve", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.serve:
        serve(options.anew)
        return 0
    versions = [Measured(Path(__file__).parents[1], options.anew)]
    if options.beside is not None:
        versions.append(Measured(options.beside.resolve(), options.anew))
    try:
        print("| request | CPU us | beside | ratio |\n|---|---|---|---|")
        for work in options.only.split(","):
            rounds = [[one.cost(work) for one in versions] for _ in range(options.rounds)]
            own, *other = [min(costs) for costs in zip(*rounds, strict=True)]
            beside = f"{other[0]:.1f} | {own / other[0]:.2f}" if other else "- | -"
            print(f"| {work} | {own:.1f} | {beside} |", flush=True)
    finally:
        for one in versions:
            one.stop()
    return 0


if __name__ == "__main__":
    sys.exit(main())
