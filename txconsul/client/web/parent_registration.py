"""
Keeps an instance registered while the parent process of its server replaces workers.

The parent keeps the port meanwhile, so callers only wait. It shares the workers' lock, so none of them is the last.
"""

from __future__ import annotations

import logging
import socket
import time
from collections.abc import Callable
from contextlib import suppress

from txconsul.client import BlockingClient, ClientError
from txconsul.client.worker_lock import WorkerLock
from txconsul.records.codec.apipath import api_path

#: The most seconds for which the parent renews the check after a worker has ended, and those between its renewals.
REPLACEMENT_SECONDS, RENEWAL_SECONDS = 20.0, 2.0
#: The events. A worker that cannot start sends none.
WORKER_SERVES, WORKER_ENDS, PARENT_STOPS = b"s", b"e", b"p"

_log = logging.getLogger(__name__)


def tell_parent(sender: socket.socket | None, event: bytes) -> None:
    """Send an event without waiting, if there is a parent."""
    if sender is not None:
        with suppress(OSError):  # it was killed, or is stopping
            sender.setblocking(False)
            sender.send(event)


class ParentRegistration:
    """The parent's share of an instance. Only workers register it."""

    def __init__(
        self, client: BlockingClient, id: str, lock: WorkerLock, now: Callable[[], float] = time.monotonic
    ) -> None:
        self._client, self._id, self._lock, self._now = client, id, lock, now

    def hold(self, receiver: socket.socket) -> None:
        """Renew the check from a worker's end until another serves. At the stop, deregister unless workers remain."""
        receiver.settimeout(RENEWAL_SECONDS)
        events, has_served, deadline = b"", False, self._now()
        try:
            while PARENT_STOPS not in events:
                is_shared = False
                with suppress(OSError):  # the workers log this
                    is_shared = self._lock.join()
                if self._now() < deadline:
                    self._put("/v1/agent/check/pass", f"service:{self._id}", "renewed")
                with suppress(TimeoutError):
                    events = receiver.recv(4096) or PARENT_STOPS
                    has_served = has_served or WORKER_SERVES in events
                    deadline = self._now() + (REPLACEMENT_SECONDS if events.endswith(WORKER_ENDS) else 0)
            if self._lock.leave() and is_shared and has_served:
                self._put("/v1/agent/service/deregister", self._id, "deregistered")
        finally:
            self._lock.close()

    def _put(self, path: str, id: str, result: str) -> None:
        try:
            self._client.request("PUT", api_path(path, id))
        except ClientError as error:
            if getattr(error, "status", 0) != 404:  # the agent has forgotten the instance
                _log.warning("service %s is not %s: %s", self._id, result, error)
