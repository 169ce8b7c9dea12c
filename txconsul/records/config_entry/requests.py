"""
Requests about config entries, and their responses.

Source: Consul's types ConfigEntryRequest, ConfigEntryQuery and ConfigEntryListAllRequest.
"""

from __future__ import annotations

from typing import Annotated

from txconsul.records.base import OMIT_WIRE, Record
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.mesh import MeshConfigEntry
from txconsul.records.query import ReadRequest, WriteRequest


class ConfigEntryRequest(WriteRequest, frozen=True):
    """
    Change a config entry.

    @ivar op: C{upsert}, C{upsert-cas}, C{upsert-with-status-cas}, C{delete} or C{delete-cas}; those with C{cas} compare
        C{entry.modify_index}. In a snapshot it is empty. Only replication uses C{upsert-unchecked} and
        C{delete-unchecked}, which the other entries cannot forbid.
    """

    entry: ConfigEntry = MeshConfigEntry()
    op: str = ""


class ConfigEntryDeleteResponse(Record, frozen=True):
    """@ivar deleted: False if the comparison failed."""

    deleted: bool = False


class ConfigEntryQuery(ReadRequest, frozen=True):
    """
    Read the entry with a kind and name, all of a kind, or all.

    @ivar knows_gateway_settings: the agent applies the TLS settings and C{Invert} that API gateways have since
        Consul 2. It only matters for a C{bound-api-gateway}.
    """

    kind: str = ""
    knows_gateway_settings: Annotated[bool, OMIT_WIRE] = False
    name: str = ""


class ConfigEntryListAllRequest(ReadRequest, frozen=True):
    """Read all entries of several kinds."""

    kinds: tuple[str, ...] | None = None
