"""
A worker of L{benchmarks.recovery} that uses a real client agent in several ways at once.

It prints a line when all of them work. The first line of input starts the measurement, and the second ends it. Then it
prints the number of failures, and the name and longest wait of each way.
"""

import socket
import ssl
import sys
import threading
import time
from collections.abc import Callable
from functools import partial

from benchmarks.agents import DEADLINE_SECONDS, DNS_PORT
from benchmarks.secured import Connection, wait_for

#: Between two requests of one kind. The watch waits for the next write, so its wait includes this pause.
PAUSE_SECONDS = 0.1
#: A query for the addresses of C{svc1.service.consul}.
_QUERY = b"\0\1\1\0\0\1\0\0\0\0\0\0\4svc1\7service\6consul\0\0\1\0\1"


class Repeater(threading.Thread):
    """Repeats one request, and counts its failures."""

    def __init__(self, name: str, request: Callable[[], object]) -> None:
        super().__init__(name=name, daemon=True)
        self.failures, self.longest_wait = 0, 0.0
        self._request = request
        self._sent_at = time.monotonic()

    def wait_so_far(self) -> float:
        """Return the longest wait in seconds, including that of a request in progress."""
        return max(self.longest_wait, time.monotonic() - self._sent_at)

    def run(self) -> None:
        while True:
            try:
                if not self._request():
                    raise OSError("the response is empty or negative")
            except OSError as error:
                self.failures += 1
                print(f"the real agent's {self.name} has failed: {error}", file=sys.stderr)
            self.longest_wait, self._sent_at = self.wait_so_far(), time.monotonic() + PAUSE_SECONDS
            time.sleep(PAUSE_SECONDS)


def look_up(host: str) -> bool:
    """Send a DNS query, and return whether the response has an address."""
    with socket.socket(type=socket.SOCK_DGRAM) as sender:
        sender.settimeout(DEADLINE_SECONDS)
        sender.sendto(_QUERY, (host, DNS_PORT))
        return sender.recv(4096)[6:8] != b"\0\0"


def write(api: Connection) -> object:
    """Change the watched service."""
    service = {"Service": "watched", "Meta": {"time": str(time.time())}}
    return api.put("catalog/register", {"Node": "writer", "Address": "10.8.0.1", "Service": service})


def main() -> None:
    host, ca_file, token = sys.argv[1:]
    connect = partial(Connection, host, ssl.create_default_context(cafile=ca_file), token)
    own = connect()
    session = wait_for(lambda: own.put("session/create", {"TTL": "30s"}), "a session")["ID"]
    wait_for(lambda: own.put(f"kv/lock?acquire={session}", b""), "the lock")
    requests: dict[str, Callable[[Connection], object]] = {
        "read": lambda api: api.get("kv/lock")[0].get("Session") == session,
        "stale-read": lambda api: api.get("kv/lock?stale"),
        "cached-read": lambda api: api.get("health/service/svc2?cached"),
        "DNS": lambda _: look_up(host),
        "write": write,
        "watch": lambda api: api.get(f"health/service/watched?index={api.index}&wait=50s"),
        "renewal": lambda api: api.put(f"session/renew/{session}"),
    }
    for name, request in requests.items():
        wait_for(partial(request, connect()), name)
    repeaters = [Repeater(name, partial(request, connect())) for name, request in requests.items()]
    for repeater in repeaters:
        repeater.start()
    time.sleep(1)  # for the agent's first subscription
    print("ready", flush=True)
    input()
    for repeater in repeaters:
        repeater.failures, repeater.longest_wait = 0, 0.0
    input()
    print(sum(one.failures for one in repeaters), *(f"{one.name} {one.wait_so_far()}" for one in repeaters), flush=True)


if __name__ == "__main__":
    main()
