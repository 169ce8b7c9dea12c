"""The consistency and the datacenter of a read, and the age of its result."""

from __future__ import annotations

import logging
import math
from collections.abc import Container
from typing import Literal, cast, get_args

from msgspec import Struct
from msgspec.structs import astuple, replace

from txconsul.client.connection import Connection, Params
from txconsul.net.http_client.response import Response

#: For all reads of keys.
KeyConsistency = Literal["default", "consistent", "stale"]
Consistency = Literal[KeyConsistency, "cached"]
#: For the read of one key or one prefix.
KeptConsistency = Literal[KeyConsistency, "kept"]

#: Seconds between two reads of a watch whose kept keys are old.
CONFIRM_SECONDS = 3.0

_log = logging.getLogger(__name__)

_PARAMS = {
    "default": {},
    "consistent": {"consistent": ""},
    "stale": {"stale": ""},
    "cached": {"cached": "", "stale": ""},  # what is not in the cache needs no leader either
    "kept": {"kept": ""},
}


class AgedResult(Struct, frozen=True, kw_only=True):
    """
    The base of a single result of a read. The age is its last field.

    @ivar age: seconds by which it may have been behind the leader when it was read; infinite if that is unknown.
        Comparisons ignore it.
    """

    age: float = 0.0

    def __eq__(self, other: object) -> bool:
        return astuple(self)[:-1] == astuple(other)[:-1] if isinstance(other, type(self)) else NotImplemented

    __ne__ = object.__ne__  # that of Struct would compare all fields

    def __hash__(self) -> int:
        return hash(astuple(self)[:-1])


class ResultList[T](list[T]):
    """
    The list that a read returns.

    @ivar age: seconds by which it may have been behind the leader when it was read; infinite if that is unknown.
    """

    age = 0.0
    #: For an error about an empty list: the end of a sentence that says why ACLs may have hidden results.
    _acl_hint = ""


class ReadOptions:
    """
    Sends reads with one consistency to one datacenter.

    The maximum age is checked here, since agents of Consul may exceed C{?max_stale} for keys.

    @ivar params: for each request.
    @ivar is_kept: whether the agent is asked to store the keys for an outage.
    """

    def __init__(
        self,
        consistency: Consistency | KeptConsistency = "default",
        max_age: float | None = None,
        datacenter: str = "",
        *,
        has_cache: bool = False,
        can_keep: bool = False,
    ) -> None:
        """@raise ValueError: the route lacks this consistency, or the maximum age does not fit it."""
        known = get_args(Consistency if has_cache else KeptConsistency if can_keep else KeyConsistency)
        if consistency not in known:
            raise ValueError(f"consistency of this read must be one of {known}, not {consistency!r}")
        if max_age is not None and consistency != "stale":
            raise ValueError(f"max_age needs consistency='stale', not {consistency!r}")
        if max_age is not None and not max_age > 0:
            raise ValueError(f"max_age must be a number of seconds above 0, or None, not {max_age}")
        self.params = {**_PARAMS[consistency], **datacenter_params(datacenter)}
        self._at_leader = {"leader": "", **datacenter_params(datacenter)}
        self._max_age = math.inf if max_age is None else max_age
        self.is_kept = consistency == "kept"
        self._is_old = False

    async def read(
        self, connection: Connection, path: str, params: Params, allowed: Container[int] = (), body: bytes = b""
    ) -> Response:
        """Read, and ask the leader if the response is too old. Only a transaction has a body."""
        for consistency_params in (self.params, self._at_leader):
            response = await connection.request(
                "PUT" if body else "GET", path, {**params, **consistency_params}, body, allowed=allowed, repeatable=True
            )
            if age_of(response) <= self._max_age:
                break
        if self.is_kept:
            _warn_unless_kept(connection, path, response)
        return response

    async def wait(self, connection: Connection, path: str, params: Params, index: int) -> Response:
        """Send a blocking query. It ends after the maximum age, since a server without a leader sees no changes."""
        if self._is_old:  # a blocking query would fail during the outage, and would not end after it
            await connection.sleep(CONFIRM_SECONDS)
            index = 0
        response = await connection.blocking(path, {**params, **self.params}, index, (404,), wait_max=self._max_age)
        if self.is_kept:
            self._is_old = _is_old_kept(response)
            _warn_unless_kept(connection, path, response)
        if self._max_age < math.inf and _is_streamed(response):  # it does not say how old its server's data is
            response = await connection.blocking(path, {**params, **self.params}, 0, (404,))
        if age_of(response) > self._max_age:
            response = await connection.blocking(path, {**params, **self._at_leader}, 0, (404,))
        return response


def datacenter_params(datacenter: str) -> dict[str, str]:
    """Return the parameter for a datacenter; none for that of the client."""
    return {"dc": datacenter} if datacenter else {}


def cas_params(index: int | None) -> dict[str, str]:
    """Return the parameter for a write that depends on the index of a read."""
    return {} if index is None else {"cas": str(index)}


def age_of(response: Response) -> float:
    """Return the seconds since the server had contact with its leader, plus the age in the agent's cache."""
    texts = (response.headers.get(name, "0") for name in ("x-consul-lastcontact", "age"))
    milliseconds, in_cache = (float(text) if text.isdecimal() else math.inf for text in texts)
    lacks_leader = not milliseconds and response.headers.get("x-consul-knownleader") == "false"
    if lacks_leader and not (_is_streamed(response) or _is_old_kept(response)):
        return math.inf  # the server does not say when it last had a leader
    return milliseconds / 1000 + in_cache


def with_age[T](value: T, age: float) -> T:
    """Give an age to an entry, or to a L{ResultList} and the entries in it. Other values stay as they are."""
    if age and isinstance(value, AgedResult):
        return replace(value, age=age)
    if age and isinstance(value, ResultList):
        results = ResultList(with_age(item, age) for item in value)
        results.age = age
        return cast("T", results)
    return value


def _warn_unless_kept(connection: Connection, path: str, response: Response) -> None:
    """Warn if the agent has not stored the keys of a response. A client does so only once."""
    is_unkept = response.status in (200, 404) and "x-consul-kept" not in response.headers
    if is_unkept and not connection.has_warned_of_unkept:
        connection.has_warned_of_unkept = True
        _log.warning("the agent does not keep %s, so this read will fail in an outage of the servers", path)


def _is_old_kept(response: Response) -> bool:
    return "x-consul-kept" in response.headers and "age" in response.headers


def _is_streamed(response: Response) -> bool:
    return response.headers.get("x-consul-query-backend") == "streaming"
