"""
For HTTP services, a mesh gateway ends a peer's TLS connection and connects with its own certificate. It names the
caller in the header C{x-forwarded-client-cert}. These are the principals by which intentions find the caller there.

Source: Envoy's documentation of C{x-forwarded-client-cert} and of role based access control.
"""

from __future__ import annotations

import re

from txconsul.connect.ca.spiffe import escape_name
from txconsul.connect.proxies.envoy_protobuf import Message

HEADER = "x-forwarded-client-cert"
#: A part of a SPIFFE ID, without the characters that separate the values in the header.
ANY_NAME = '[^/;,"]+'
#: The values before and after the URI in the first element. Peers choose the subject, so it is matched as a whole.
_BEFORE = r'(?:By=[^;,"]*;)*Hash=[0-9a-f]+;(?:(?:Cert|Chain|Subject)="(?:[^"\\]|\\.)*";)*'
_AFTER = r"(?:;DNS=.*|,By=.*)?"


def forwarded_caller(own_trust: str, datacenter: str, trust: str, name: str | None) -> Message:
    """
    Matches requests of a peer's service that come from a mesh gateway of this datacenter. Nobody else is believed.

    @param trust: the peer's trust domain.
    @param name: None for any service.
    """
    service = ANY_NAME if name is None else re.escape(escape_name(name))
    regex = f"^{_BEFORE}URI=spiffe://{re.escape(trust)}/ns/default/dc/{ANY_NAME}/svc/{service}{_AFTER}$"
    header = {"header": {"name": HEADER, "string_match": {"safe_regex": {"regex": regex}}}}
    return {"and_ids": {"ids": [_gateway(own_trust, re.escape(datacenter)), header]}}


def unknown_callers(own_trust: str, known: list[Message]) -> Message:
    """Matches all that comes from any mesh gateway, except from these callers."""
    gateway = _gateway(own_trust, "[^/]+")
    return {"and_ids": {"ids": [gateway, *[{"not_id": caller} for caller in known]]}}


def without_added_header(route: Message) -> Message:
    """Return a mesh gateway's C{Route} in which no router or splitter can name another caller."""

    def cleaned(owner: Message) -> Message:
        added = [one for one in owner.get("request_headers_to_add", ()) if one["header"]["key"].lower() != HEADER]
        return {**owner, "request_headers_to_add": added}

    action = route["route"]
    if splits := action.get("weighted_clusters"):
        action = {**action, "weighted_clusters": {"clusters": [*map(cleaned, splits["clusters"])]}}
    return {**cleaned(route), "route": action}


def _gateway(trust: str, datacenter_regex: str) -> Message:
    regex = f"^spiffe://{re.escape(trust)}/gateway/mesh/dc/{datacenter_regex}$"
    return {"authenticated": {"principal_name": {"safe_regex": {"regex": regex}}}}
