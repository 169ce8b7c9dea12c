"""How large the body of a request may be, and where it is stored. This is decided before the body arrives."""

from __future__ import annotations

import typing
from collections.abc import Callable
from copy import copy
from functools import partial
from typing import BinaryIO
from urllib.parse import unquote_to_bytes

from twisted.internet.defer import Deferred, maybeDeferred
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.api.http.responses import error_response
from txconsul.api.http.settings import HTTPSettings
from txconsul.errors import AboveLoweredLimit, TooLarge, TxconsulError
from txconsul.net.http_server.request import BodyTooLarge, Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.txn import DATA_BYTES

#: The limit for paths without one of their own. Consul has none for them, and accepts what fits into its memory. This
#: is enough for a config entry with more than a hundred thousand intentions. L{txconsul.net.http_server.parser} limits
#: the sum of all unfinished bodies.
BODY_BYTES_MAX = 8 << 20
#: The limit for a snapshot archive. It is stored in a temporary file; the limit keeps a client from filling the disk.
ARCHIVE_BYTES_MAX = 64 * 1024**3
#: Archives up to this size are kept in memory, so their token is checked only at their end.
SPOOL_MEMORY_BYTES = 1 << 20

_SETTINGS_PAGE = "https://developer.hashicorp.com/docs/agent/config/config-files"
_KV = b"/v1/kv/", b"/v1/txconsul/kv/"
_TXN = b"/v1/txn"
_SNAPSHOT = b"/v1/snapshot"
#: More than the longest of these paths has if all its letters are escaped.
_ROUTE_BYTES_MAX = 64


def too_large(text: str, limit: int, default: int) -> TooLarge:
    """Return the error for a request above a configurable limit. Above the default, it is the caller's mistake."""
    return AboveLoweredLimit(text) if limit < default else TooLarge(text)


class SpoolFile(typing.Protocol):
    """The methods of a L{txconsul.storage.large_files.ScratchFile} that a request uses."""

    def write(self, data: bytes) -> None: ...
    def wait(self) -> Deferred[None] | None: ...
    def finish(self) -> Deferred[BinaryIO]: ...
    def close(self) -> None: ...


class Spool:
    """A L{txconsul.net.http_server.request.BodySink} that stores a body in a temporary file."""

    def __init__(self, file: SpoolFile, authorize: Callable[[], object]) -> None:
        """@param authorize: called once, before the disk is used. If it fails, now or later, the rest is refused."""
        self._authorize = authorize
        self._size = 0
        self._refusal: Failure | None = None
        self.file = file

    def write(self, data: bytes) -> Deferred[None] | None:
        """Store the next part."""
        if self._size <= SPOOL_MEMORY_BYTES < self._size + len(data):
            maybeDeferred(self._authorize).addErrback(self._on_refused)
        if self._refusal is not None:
            self._refusal.raiseException()
        self._size += len(data)
        self.file.write(data)
        return self.file.wait()

    def _on_refused(self, reason: Failure) -> None:
        self._refusal = reason

    def abandon(self) -> None:
        """Delete the file: the rest of the body will not arrive."""
        self._refusal = None  # its traceback refers to the request
        self.file.close()


class Bodies:
    """Chooses the size limit and the storage of request bodies for L{txconsul.net.http_server.server.HTTPFactory}."""

    _log = Logger("txconsul.http")

    def __init__(
        self,
        settings: HTTPSettings,
        authorize: Callable[[Request], object],
        count_failure: Callable[[TxconsulError, Request], None],
        new_file: Callable[[], SpoolFile],
    ) -> None:
        """
        Use the limits of some settings.

        @param authorize: checks the token of a request with a large snapshot. It may return a Deferred.
        @param count_failure: is told of each body that is too large.
        @param new_file: makes the file for a snapshot.
        """
        self._new_file = new_file
        self._count_failure = count_failure
        self._settings = settings
        self._authorize = authorize

    def take(self, request: Request) -> tuple[int, Spool | None]:
        """Return the maximum size of a request's body in bytes, and a spool for it; None to keep it in memory."""
        path = _path(request)
        if path.startswith(_KV):
            return self._settings.kv_max_value_size, None
        if path == _TXN:
            return self._settings.txn_max_req_len, None
        if path == _SNAPSHOT and request.method == b"PUT":
            authorize = partial(self._authorize, copy(request))  # the request itself will refer to the spool
            return ARCHIVE_BYTES_MAX, Spool(self._new_file(), authorize)
        return min(self._settings.body_bytes_max or BODY_BYTES_MAX, BODY_BYTES_MAX), None

    def refusal_response(self, request: Request, reason: Exception) -> HTTPResponse:
        """Return the error response to a request whose body was refused."""
        if isinstance(reason, TooLarge):
            reason = self._too_large(request, reason)
            self._count_failure(reason, request)
        if isinstance(reason, TxconsulError):
            return error_response(self._settings, reason)
        self._log.failure("Failed to store a request body", Failure(reason))
        return error_response(self._settings, TxconsulError())

    def _too_large(self, request: Request, reason: TooLarge) -> TooLarge:
        """Return the error for a body that is too large, naming the setting that raises its limit, if there is one."""
        path = _path(request)
        setting = "kv_max_value_size" if path.startswith(_KV) else "txn_max_req_len" if path == _TXN else ""
        if not isinstance(reason, BodyTooLarge):
            return reason
        if setting:
            return too_large(f"{reason}. See {_SETTINGS_PAGE}#{setting}.", self.take(request)[0], DATA_BYTES)
        if path != _SNAPSHOT and 0 < self._settings.body_bytes_max < BODY_BYTES_MAX:
            return AboveLoweredLimit(f"{reason}. See limits.http_max_request_body_size in the agent configuration.")
        return reason


def _path(request: Request) -> bytes:
    """Return the start of a request's path. It is decoded, as it is for finding the route."""
    path = request.target[:_ROUTE_BYTES_MAX].partition(b"?")[0]
    return unquote_to_bytes(path) if b"%" in path else path
