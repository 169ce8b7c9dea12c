"""
Federation states: the mesh gateways of each datacenter.

Source: Consul's documentation of WAN federation; Consul's type FederationState.
"""

from __future__ import annotations

from typing import Annotated

from txconsul.records.base import OMIT_JSON, Record, Time, Uint
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.query import ReadRequest
from txconsul.records.raft.log import NO_TIME


class FederationState(Record, frozen=True):
    """
    The federation state of one datacenter.

    @ivar primary_modify_index: its index in the primary datacenter, from which it is replicated.
    """

    create_index: Uint = 0
    datacenter: str = ""
    mesh_gateways: Annotated[tuple[CheckServiceNode, ...] | None, OMIT_JSON] = None
    modify_index: Uint = 0
    primary_modify_index: Uint = 0
    updated_at: Time = NO_TIME


class FederationStateRequest(Record, frozen=True):
    """C{upsert} or C{delete} one. In a snapshot each is an upsert."""

    datacenter: str = ""
    op: str = ""
    state: FederationState | None = None
    token: str = ""


class FederationStateOf(ReadRequest, frozen=True):
    """Request the federation state of a datacenter."""

    name: str = ""


class FederationStateQuery(ReadRequest, frozen=True):
    """The RPC request for a federation state: C{target_datacenter} receives the request about C{datacenter}."""

    target_datacenter: str = ""
