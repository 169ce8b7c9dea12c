"""
User events, which gossip distributes to all agents of a datacenter.

Source: Consul's documentation of the event HTTP API; docs/internals/wire/gossip.md, section 7, and Internal.EventFire
in docs/internals/wire/rpc.md.
"""

from __future__ import annotations

from typing import Annotated

import msgspec

from txconsul.records.base import OMIT_WIRE, Record, Uint
from txconsul.records.query import QueryMeta, ReadRequest, WriteRequest

#: The version of event payloads that is written, and the newest supported one.
EVENT_VERSION = 1


class UserEvent(Record, frozen=True):
    """
    An event, as agents return it.

    @ivar id: a UUID.
    @ivar node_filter: a Go regular expression for node names; empty for all.
    @ivar service_filter: only agents with a service whose id matches.
    @ivar tag_filter: only agents with such a service that has a matching tag.
    @ivar version: of the payload's format.
    @ivar l_time: its Lamport time; 0 if unknown.
    """

    id: str = ""
    name: str = ""
    payload: bytes | None = None
    node_filter: str = ""
    service_filter: str = ""
    tag_filter: str = ""
    version: int = 0
    l_time: Uint = 0


class EventPayload(Record, frozen=True):
    """The event as the payload of a Serf event: with short names and without empty fields."""

    id: str = ""
    name: str = msgspec.field(name="n", default="")
    node_filter: Annotated[str, OMIT_WIRE] = msgspec.field(name="nf", default="")
    payload: Annotated[bytes | None, OMIT_WIRE] = msgspec.field(name="p", default=None)
    service_filter: Annotated[str, OMIT_WIRE] = msgspec.field(name="sf", default="")
    tag_filter: Annotated[str, OMIT_WIRE] = msgspec.field(name="tf", default="")
    version: int = msgspec.field(name="v", default=0)


class FireRequest(WriteRequest, frozen=True):
    """
    Create an event on an agent and send it.

    @ivar datacenter: always empty, because the request is for the receiving agent.
    @ivar to: the datacenter of the event; empty for the agent's own.
    @ivar event: without id and version.
    """

    to: str = ""
    event: UserEvent = UserEvent()


class EventListRequest(ReadRequest, frozen=True):
    """
    List the recent events of an agent.

    @ivar datacenter: always empty, because the request is for the receiving agent.
    @ivar name: only events with this name; empty for all.
    """

    name: str = ""


class EventFireRequest(ReadRequest, frozen=True):
    """
    Send an event to all agents of a server's datacenter.

    @ivar payload: an encoded L{EventPayload}, with separate types for text and bytes.
    """

    name: str = ""
    payload: bytes | None = None


class EventFireResponse(QueryMeta, frozen=True):
    """The event was sent. The response has only the common fields."""
