"""
The encryption keys of gossip pools: requests and responses.

Source: Consul's documentation of the keyring HTTP API; Internal.KeyringOperation in docs/internals/wire/rpc.md.
"""

from __future__ import annotations

from typing import Annotated

from txconsul.records.base import OMIT_JSON, Record
from txconsul.records.query import QueryMeta, ReadRequest


class KeyBody(Record, frozen=True):
    """
    The body of an HTTP request.

    @ivar key: base64.
    @ivar relay_factor: the one in the path has priority.
    @ivar token: ignored, as is C{local_only}.
    """

    key: str = ""
    token: str = ""
    relay_factor: int = 0
    local_only: bool = False


class KeyringRequest(ReadRequest, frozen=True):
    """
    Change or list the keys of all pools.

    @ivar operation: C{list}, C{install}, C{use} or C{remove}.
    @ivar key: base64.
    @ivar forwarded: whether a server of another datacenter sent the request; then it is only for the own pool.
    @ivar relay_factor: the number of members that relay a copy of each response.
    @ivar local_only: whether it is only for the pool of the receiving datacenter.
    @ivar token: the secret of the requesting user, for servers of other datacenters.
    """

    operation: str = ""
    key: str = ""
    forwarded: bool = False
    relay_factor: int = 0
    local_only: bool = False
    token: str = ""


class KeyringResponse(Record, frozen=True):
    """
    The combined responses of the members of one pool.

    @ivar wan: whether it is the WAN pool.
    @ivar messages: the messages of members, by name.
    @ivar keys: on how many members each key is installed, base64.
    @ivar primary_keys: on how many members each key is the primary one.
    @ivar num_nodes: the number of members.
    @ivar error: why the operation did not succeed on all members; empty if it did.
    """

    wan: bool = False
    datacenter: str = ""
    segment: str = ""
    partition: Annotated[str, OMIT_JSON] = ""
    messages: Annotated[dict[str, str] | None, OMIT_JSON] = None
    keys: dict[str, int] | None = None
    primary_keys: dict[str, int] | None = None
    num_nodes: int = 0
    error: Annotated[str, OMIT_JSON] = ""


class KeyringResponses(QueryMeta, frozen=True):
    """The responses of several pools."""

    responses: tuple[KeyringResponse, ...] | None = None
