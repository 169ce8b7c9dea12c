"""Lookups that only the DNS server needs. Consul has no such methods."""

from __future__ import annotations

from txconsul.records.base import Record
from txconsul.records.query import ReadRequest


class ReverseLookupRequest(ReadRequest, frozen=True):
    """
    Find the node or service with an address.

    @ivar address: an IP address in its canonical form.
    """

    address: str = ""


class NameSuffixRequest(ReadRequest, frozen=True):
    """
    Find a name that ends with a dot and a suffix.

    @ivar kind: C{node} or C{query}.
    @ivar peer_name: search the nodes that were imported from this cluster peer.
    """

    kind: str = ""
    suffix: str = ""
    peer_name: str = ""


class CatalogName(Record, frozen=True):
    """
    The result of a lookup.

    @ivar kind: C{node}, C{service} or C{query}.
    """

    kind: str = ""
    name: str = ""
