"""
The session behind C{txconsul lock} and C{exec}: it is renewed while the program runs, and destroyed at the end.

Source: Consul's documentation of sessions and their time to live.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from contextlib import suppress
from typing import TypeVar

from txconsul.cli.api_client import ApiError, Client
from txconsul.cli.command_call import failing
from txconsul.cli.locks import Lock, LockError
from txconsul.codec.apipath import api_path

#: The session's time to live, and the time until the next try after a failed renewal, in seconds.
TTL_SECONDS = 15.0
RENEW_RETRY_SECONDS = 1.0
#: Seconds until the next try after a failed read of the lock.
READ_RETRY_SECONDS = 1.0
#: The least seconds to wait for the requests that end a lock or a session.
CLEANUP_SECONDS_MIN = 2.0
_GONE = 404

T = TypeVar("T")


def create_session(client: Client, name: str, settings: Mapping[str, object]) -> str:
    """
    Create a session.

    @param settings: more fields of the session.
    @return: its ID.
    @raise LockError: it cannot be created.
    """
    session = {"Name": name, "TTL": f"{TTL_SECONDS:g}s", **settings}
    with failing("failed to create session", ApiError, error_class=LockError):
        id = client.call("PUT", "/v1/session/create", body=session).fields().get("ID")
    if not isinstance(id, str) or not id:
        raise LockError("failed to create session: the agent named none")
    return id


class Renewal(threading.Thread):
    """
    Renews a session, in a thread of its own.

    The servers count the TTL from when they receive a renewal, this class from when it sent it. So here the session
    always expires first, also if a request never returns.
    """

    def __init__(
        self, client: Client, session: str, requested_at: float, now: Callable[[], float] = time.monotonic
    ) -> None:
        """@param requested_at: when the request that created the session was sent, by the clock C{now}."""
        super().__init__(daemon=True)
        self._client = client
        self._session = session
        self._now = now
        self._valid_until = requested_at + TTL_SECONDS
        self._done = threading.Event()

    @property
    def seconds_left(self) -> float:
        """How long the session is certainly valid without another renewal."""
        return max(0.0, self._valid_until - self._now())

    def run(self) -> None:
        """Renew the session until L{finish} is called."""
        self.keep_alive(self._done.wait)

    def keep_alive(self, wait: Callable[[float], bool]) -> None:
        """
        Renew the session after half of its TTL, until it is no longer needed or has ended.

        @param wait: waits at most so many seconds; true when the session is no longer needed.
        """
        pause_min = 0.0
        while not wait(max(pause_min, self.seconds_left - TTL_SECONDS / 2)):
            sent_at = self._now()
            try:
                path = api_path("/v1/session/renew", self._session)
                response = self._client.call("PUT", path, allowed=(200, _GONE))
                response.read()
            except ApiError:
                pause_min = RENEW_RETRY_SECONDS
                continue
            if response.status == _GONE:
                self._valid_until = sent_at
                return
            self._valid_until, pause_min = sent_at + TTL_SECONDS, 0.0

    def wait_for_expiry(self, wait: Callable[[float], bool]) -> bool:
        """
        Wait until the session was not renewed for its TTL. This sends no request, so the agent cannot delay it.

        @param wait: as for L{keep_alive}.
        @return: false if the session is no longer needed before that.
        """
        while seconds := self.seconds_left:
            if wait(seconds):
                return False
        return True

    def call_until_expiry(self, requests: Callable[[], T]) -> T:
        """
        Send requests that clean up. They are given up when the session expires, which has the same effect.

        @raise ApiError: there is no response in time.
        """
        result: Future[T] = Future()

        def send() -> None:
            try:
                result.set_result(requests())
            except Exception as error:
                result.set_exception(error)

        threading.Thread(target=send, daemon=True).start()
        try:
            return result.result(max(self.seconds_left, CLEANUP_SECONDS_MIN))
        except TimeoutError:
            raise ApiError("no response from the agent") from None

    def finish(self, client: Client) -> None:
        """Stop the renewal, and destroy the session."""
        self._done.set()
        with suppress(ApiError):  # it expires without renewals
            self.call_until_expiry(lambda: client.call("PUT", api_path("/v1/session/destroy", self._session)).read())


def watch_lock(client: Client, lock: Lock, session: str, retries: int, wait: Callable[[float], bool]) -> bool:
    """
    Watch a lock while it is held.

    @param retries: how many requests in a row may fail before the lock counts as lost.
    @param wait: waits at most so many seconds; true when the lock is no longer needed.
    @return: whether the lock was lost.
    """
    index: int | None = 0
    retries_left = retries
    while not wait(0):
        try:
            index = lock.wait_for_change(client, session, index or 0)
        except LockError:
            return True
        except ApiError as error:
            refused = error.status < 500  # it is 500 where there was no response
            if refused or retries_left <= 0:
                return True
            retries_left -= 1
            index = 0
            wait(READ_RETRY_SECONDS)
            continue
        retries_left = retries
        if index is None:
            return True
    return False
