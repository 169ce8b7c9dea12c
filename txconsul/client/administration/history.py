"""The history of changes. Only txconsul's servers keep one."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import msgspec

from txconsul.client.administration.objects import APIObject, decode
from txconsul.client.operations import Asynchronous, Part, operation
from txconsul.client.reads import KeyConsistency, ReadOptions


class HistoryAuthor(APIObject):
    """
    Who has made a change. A token without C{acl:read} gets only the C{type} of others.

    @ivar type: C{token}, C{none}, C{leader}, C{replication}, C{session} or C{unknown}.
    """

    type: str
    accessor_id: str = ""
    name: str = ""
    auth_method: str = ""


class HistoryEntry(APIObject):
    """
    A change of one object.

    @ivar action: C{create}, C{update}, C{delete}, C{restore}, or C{gap}: changes up to here may be missing.
    @ivar before: and C{after}: the object, as in the HTTP API. They are None unless C{content} was requested.
    @ivar omitted: why both are None nevertheless: C{denied}, C{expired} or C{too-large}.
    """

    index: int
    time: datetime
    author: HistoryAuthor
    action: str
    kind: str
    id: str = ""
    name: str = ""
    before: dict[str, Any] | None = None
    after: dict[str, Any] | None = None
    omitted: str = ""


class HistoryAPI[Mode = Asynchronous](Part[Mode]):
    """Lists who has changed config entries, ACL objects and keys."""

    @operation
    async def get_all(
        self,
        kind: str = "",
        name: str = "",
        *,
        prefix: str = "",
        by: str = "",
        since: datetime | None = None,
        limit: int | None = 100,
        content: bool = False,
        consistency: KeyConsistency = "default",
        datacenter: str = "",
    ) -> list[HistoryEntry]:
        """
        List the changes that the token may read, the newest first.

        @param kind: as for C{txconsul history}. Keys are listed only with C{key}, by their C{name} or C{prefix}.
        @param by: the accessor ID of the author.
        @param limit: the most changes; None for all.
        """
        if limit is not None and limit < 1:
            raise ValueError(f"limit must be above 0, or None, not {limit}")
        given = {"kind": kind, "name": name, "prefix": prefix, "by": by, "content": "true" if content else ""}
        given |= {"since": since.astimezone(UTC).isoformat() if since else "", "limit": str(limit or 0)}
        params = {key: text for key, text in given.items() if text}
        options, changes = ReadOptions(consistency, None, datacenter), list[HistoryEntry]()
        while True:
            page, before = decode(await options.read(self._connection, "/v1/txconsul/history", params), _page_of)
            changes += page
            if not before or (limit and len(changes) >= limit):
                return changes[:limit]
            params["before"] = str(before)


def _page_of(fields: dict[str, Any]) -> tuple[list[HistoryEntry], int]:
    return [*map(HistoryEntry._from_json, fields["Changes"])], msgspec.convert(fields["Next"], int)
