"""Intentions: which services of the mesh may connect to which."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, Literal

import msgspec

from txconsul.client.administration.objects import APIObject, decode, decode_list, encode
from txconsul.client.operations import Asynchronous, Part, operation
from txconsul.client.reads import ResultList, datacenter_params

_PATH = "/v1/connect/intentions"
_EXACT = f"{_PATH}/exact"
_CALLS = "/v1/txconsul/mesh/calls"


class IntentionInfo(APIObject):
    """
    An intention.

    @ivar action: C{allow} or C{deny}; empty if C{permissions} decide for each HTTP request.
    @ivar source_peer: the peer to which the source belongs. Such an intention is changed in its config entry.
    @ivar precedence: of the matching intentions, the highest one counts.
    """

    source: str = msgspec.field(name="SourceName")
    destination: str = msgspec.field(name="DestinationName")
    action: str = ""
    permissions: list[dict[str, Any]] = []
    description: str = ""
    source_peer: str = ""
    precedence: int = 0


class CallInfo(APIObject):
    """
    The calls of one source to one destination that had the same result.

    @ivar not_after: set if a change of leaders may have lost calls after C{last_seen}. There was none after this time.
    @ivar intention: the source and the destination of the one that decides now; empty for the default policy.
    """

    source: str
    destination: str
    allowed: bool
    count: int
    last_seen: datetime
    source_peer: str = ""
    source_datacenter: str = ""
    not_after: datetime | None = None
    intention: list[str] = []


class CallCoverage(APIObject):
    """
    How far the calls of one destination are known.

    @ivar since: earlier calls may be missing; None if that is so for all.
    @ivar unwatched_seconds: the sum of the short times since then in which an instance did not report.
    @ivar gaps: why calls may be missing now.
    """

    name: str
    instances: int = 0
    since: datetime | None = None
    unwatched_seconds: int = 0
    gaps: list[str] = []


class CallListing(APIObject):
    """
    Observed calls. A caller that is not listed has not called only as far as C{destinations} say so.

    @ivar hidden: whether there are destinations whose intentions the token may not read.
    """

    calls: list[CallInfo] = []
    destinations: list[CallCoverage] = []
    hidden: bool = False
    next: str = ""


class IntentionAPI[Mode = Asynchronous](Part[Mode]):
    """Reads and writes intentions, by the names of their services. C{*} stands for all services."""

    @operation
    async def get(self, source: str, destination: str, *, datacenter: str = "") -> IntentionInfo | None:
        """Read the intention with exactly these names, or return None if there is none."""
        params = _params(source, destination, datacenter)
        response = await self._connection.request("GET", _EXACT, params, allowed=(404,))
        return None if response.status == 404 else decode(response, IntentionInfo._from_json)

    @operation
    async def get_all(self, *, datacenter: str = "") -> ResultList[IntentionInfo]:
        """List the intentions that the token may read."""
        response = await self._connection.request("GET", _PATH, datacenter_params(datacenter))
        return decode_list(response, IntentionInfo._from_json)

    @operation
    async def put(
        self,
        source: str,
        destination: str,
        action: Literal["allow", "deny", ""] = "",
        *,
        permissions: Sequence[Mapping[str, object]] = (),
        description: str = "",
        datacenter: str = "",
    ) -> None:
        """
        Create or replace an intention.

        @param permissions: instead of C{action}: rules for HTTP requests, as in the HTTP API.
        """
        intention = IntentionInfo(source, destination, action, [dict(one) for one in permissions], description)
        await self.update(intention, datacenter=datacenter)

    @operation
    async def update(self, changed: IntentionInfo, *, datacenter: str = "") -> None:
        """Write an intention that was read and changed. The last write wins."""
        params = _params(changed.source, changed.destination, datacenter)
        await self._connection.request("PUT", _EXACT, params, encode(changed))

    @operation
    async def delete(self, source: str, destination: str, *, datacenter: str = "") -> None:
        """Delete an intention. It is no error if there is none."""
        await self._connection.request("DELETE", _EXACT, _params(source, destination, datacenter))

    @operation
    async def check(self, source: str, destination: str, *, datacenter: str = "") -> bool:
        """Return whether a connection is allowed. An intention with C{permissions} counts as C{deny}."""
        response = await self._connection.request("GET", f"{_PATH}/check", _params(source, destination, datacenter))
        return decode(response, lambda result: result["Allowed"] is True)

    @operation
    async def observed(self, destination: str = "", *, source: str = "", datacenter: str = "") -> CallListing:
        """List who has called a destination in one datacenter; by default for all destinations."""
        params, found = _params(source, destination, datacenter), CallListing()
        while True:
            page = decode(await self._connection.request("GET", _CALLS, params), CallListing._from_json)
            found.calls += page.calls
            found.destinations += page.destinations
            found.hidden |= page.hidden
            if not page.next:
                return found
            params["after"] = page.next


def _params(source: str, destination: str, datacenter: str) -> dict[str, str]:
    return {"source": source, "destination": destination, **datacenter_params(datacenter)}
