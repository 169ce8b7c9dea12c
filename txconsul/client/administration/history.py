"""The history of changes. Only txconsul's servers keep one."""

from __future__ import annotations

from datetime import UTC, datetime
from functools import partial
from typing import Any

from txconsul.client.administration.objects import APIObject, decode
from txconsul.client.operations import Asynchronous, Part, operation
from txconsul.client.reads import KeyConsistency, ReadOptions
from txconsul.records.history import next_page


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
    @ivar partial: whether they have only the intentions that have changed, as for a large entry.
    @ivar sources: of the intentions that have changed, such as C{web} or C{peer:east/web}; None if they are not known.
    @ivar more_sources: how many further ones have changed.
    @ivar source_action: what has happened to them, or C{update} if that differs. C{action} is that of their entry.
    @ivar cause: of a gap, such as C{full}. Its C{name} says that in words.
    @ivar snapshot_index: of the snapshot that a restore has loaded.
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
    partial: bool = False
    sources: list[str] | None = None
    more_sources: int = 0
    cause: str = ""
    snapshot_index: int = 0
    source_action: str = ""


class HistoryAPI[Mode = Asynchronous](Part[Mode]):
    """Lists who has changed config entries, ACL objects, invitations and keys."""

    @operation
    async def get_all(
        self,
        kind: str = "",
        name: str = "",
        *,
        prefix: str = "",
        source: str = "",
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
        @param source: with the kind C{intention}: only the changes for this source.
        @param by: the accessor ID of the author.
        @param limit: the most changes; None for all.
        """
        if limit is not None and limit < 1:
            raise ValueError(f"limit must be above 0, or None, not {limit}")
        given = {"kind": kind, "name": name, "prefix": prefix, "source": source, "by": by, "limit": str(limit or 0)}
        given |= {"since": since.astimezone(UTC).isoformat() if since else "", "content": "true" if content else ""}
        params: dict[str, str] | None = {key: text for key, text in given.items() if text}
        options, changes = ReadOptions(consistency, None, datacenter), list[HistoryEntry]()
        while params and not (limit and len(changes) >= limit):
            response = await options.read(self._connection, "/v1/txconsul/history", params)
            page, params = decode(response, partial(_page_of, params))
            changes += page
        return changes[:limit]


def _page_of(params: dict[str, str], page: Any) -> tuple[list[HistoryEntry], dict[str, str] | None]:
    return [*map(HistoryEntry._from_json, page["Changes"])], next_page(params, page)
