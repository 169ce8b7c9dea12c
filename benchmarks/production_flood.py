"""The flooding client of L{benchmarks.production}: it sends a datacenter more requests than its limits allow."""

import http.client
import json
import random
import ssl
import threading
import time
import uuid
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

from benchmarks.secured import HTTPS_PORT, READ_CATALOG, Datacenter, SecuredAgent

#: Enough for the other clients, and less than a flood at its default rate.
REQUEST_LIMITS = {"mode": "enforcing", "read_rate": 300, "write_rate": 250}
DEFAULT_RATE = 800
CONNECTIONS_PER_AGENT = 8
#: Weight, method, path and body of each request.
_REQUESTS = [
    (500, "PUT", "kv/noise/a", b"noise"),
    (50, "PUT", f"session/renew/{uuid.UUID(int=1)}", b""),
    (300, "GET", "kv/noise/a", b""),
    (100, "GET", "health/service/service0", b""),
    (42, "GET", "agent/self", b""),
    (2, "GET", "kv/" + "a/" * 450_000, b""),
    (2, "GET", "kv/" + "a/" * 2_000, b""),
    (2, "PUT", "kv/noise/large", bytes(500_000)),
    (1, "PUT", "txn", json.dumps([{"KV": {"Verb": "get", "Key": "a"}}] * 12_000).encode()),
    (1, "PUT", "catalog/register", json.dumps({"Node": "noise", "Checks": [{}] * 1_000_000}).encode()),
]


class Flood:
    """
    Requests to all agents: without a token, with invented ones, and with one that may write the keys below C{noise/}.

    @ivar statuses: counts the responses; 0 stands for none.
    """

    def __init__(self, datacenter: Datacenter, rate: float, seconds: float) -> None:
        """Switch on the limits of the servers. @param rate: the most requests a second; C{seconds}: for how long."""
        self.statuses: Counter[int] = Counter()
        self._datacenter = datacenter
        self._rate = rate
        self._seconds = seconds
        self._noisy = datacenter.create_token(READ_CATALOG + 'key_prefix "noise/" { policy = "write" }')
        self._tls = ssl.create_default_context(cafile=datacenter.ca_file)
        self._lock = threading.Lock()
        self._next_at = self._ends_at = 0.0
        for server in datacenter.servers:
            server.write_settings(limits={"request_limits": REQUEST_LIMITS})
            datacenter.connect(server).put("agent/reload")

    @contextmanager
    def running(self) -> Iterator[None]:
        """Send requests during this block, until the time is over."""
        self._ends_at = time.monotonic() + self._seconds
        agents = self._datacenter.agents * CONNECTIONS_PER_AGENT
        with ThreadPoolExecutor(len(agents)) as threads:
            running = [threads.submit(self._send, agent) for agent in agents]
            try:
                yield
            finally:
                self._ends_at = 0.0
        for thread in running:
            thread.result()

    def _wait_for_turn(self) -> bool:
        """Keep all threads together below the rate. Return False at the end."""
        with self._lock:
            now = time.monotonic()
            turn = self._next_at = max(self._next_at + 1 / self._rate, now)
        time.sleep(turn - now)
        return turn < self._ends_at

    def _send(self, agent: SecuredAgent) -> None:
        weights = [request[0] for request in _REQUESTS]
        with closing(http.client.HTTPSConnection(agent.host, HTTPS_PORT, timeout=20, context=self._tls)) as connection:
            while self._wait_for_turn():
                ((_, method, path, body),) = random.choices(_REQUESTS, weights)
                token = random.choice(("", str(uuid.uuid4()), self._noisy, self._noisy))
                try:
                    connection.request(method, f"/v1/{path}", body, {"X-Consul-Token": token} if token else {})
                    response = connection.getresponse()
                    response.read()
                    status = response.status
                except OSError, http.client.HTTPException:  # the agent is down, or has refused a large request early
                    connection.close()
                    status = 0
                    time.sleep(0.1)
                with self._lock:
                    self.statuses[status] += 1
