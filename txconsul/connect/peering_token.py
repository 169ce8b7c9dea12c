"""
Encodes and decodes peering tokens: JSON in base64, passed from one cluster's operator to another's.

Source: Consul's documentation of cluster peering.
"""

from __future__ import annotations

import base64
import re

from txconsul.connect.ca.certificate_parsing import BadCertificate, read_certificate
from txconsul.errors import BadRequest, InvalidRequest
from txconsul.language.go.base64 import decode_base64
from txconsul.language.host_port import PORT_MAX
from txconsul.records.codec import json
from txconsul.records.peering import PeeringToken

_NAME = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")


def server_name(datacenter: str, trust: str) -> str:
    """
    The server name in the certificates that a cluster's servers present to peers.

    @param trust: the cluster's trust domain.

    >>> server_name("dc1", "1234.consul")
    'server.dc1.peering.1234.consul'
    """
    return f"server.{datacenter}.peering.{trust}"


def check_peer_name(name: str) -> None:
    """@raise InvalidRequest: invalid peer name. It must be usable in DNS names."""
    if not _NAME.fullmatch(name):
        raise InvalidRequest(
            f"{name} is not a valid peer name: a valid peering name must consist of lower case alphanumeric characters"
            " or '-', and must start and end with an alphanumeric character"
        )


def encode_token(token: PeeringToken) -> str:
    """Encode a peering token."""
    return base64.b64encode(json.encode(token)).decode("ascii")


def read_token(text: str) -> PeeringToken:
    """
    Decode a peering token.

    @raise InvalidRequest: it is invalid or incomplete.
    """
    try:
        data = decode_base64(text)
    except ValueError as error:
        raise InvalidRequest(f"failed to decode token: {error}") from None
    try:
        token = json.from_json(PeeringToken, json.parse(data))
    except BadRequest as error:
        raise InvalidRequest(str(error)) from None
    for pem in token.ca or ():
        try:
            read_certificate(pem)
        except BadCertificate as error:
            raise InvalidRequest(f"peering token invalid CA: {error}") from None
    addresses = (*(token.manual_server_addresses or ()), *(token.server_addresses or ()))
    if not addresses:
        raise InvalidRequest("peering token server addresses value is empty")
    for address in addresses:
        host, _, port = address.rpartition(":")
        if not host or not port.isdecimal() or not 0 < int(port) <= PORT_MAX:
            raise InvalidRequest(f"{address} is not a valid peering server address")
    if token.ca and not token.server_name:
        raise InvalidRequest("peering token server name value is empty")
    if not token.peer_id:
        raise InvalidRequest("peering token peer ID value is empty")
    return token
