"""
Requests for certificates of the mesh, and their responses.

Source: Consul's types CASignRequest, IssuedCert, IndexedCARoots and SignedResponse; Consul's documentation of its
certificate authority's HTTP API.
"""

from __future__ import annotations

from typing import Annotated

import msgspec

from txconsul.records.base import OMIT_JSON, Record, Time, Uint
from txconsul.records.mesh.ca import CARoot
from txconsul.records.query import QueryMeta, ReadRequest, WriteRequest
from txconsul.records.raft.log import NO_TIME


class CASignRequest(WriteRequest, frozen=True):
    """
    Request a signed certificate.

    @ivar csr: the certificate signing request, as PEM.
    """

    csr: str = ""


class LeafRequest(ReadRequest, frozen=True):
    """
    Request a service's leaf certificate from an agent, which caches it.

    @ivar token: for the request to the servers.
    @ivar proxy_id: that of the built-in proxy that sends the request, if it is registered.
    """

    proxy_id: str = ""
    service: str = ""
    token: str = ""


class IssuedCert(Record, frozen=True):
    """
    A certificate of a C{service}, an C{agent}, a C{kind} of gateway, or a server.

    @ivar cert_pem: the certificate with its intermediate certificates.
    @ivar private_key_pem: its key, which only the requesting agent has.
    @ivar valid_after, valid_before: its period of validity.
    """

    agent: Annotated[str, OMIT_JSON] = ""
    agent_uri: Annotated[str, OMIT_JSON] = ""
    cert_pem: Annotated[str, OMIT_JSON] = ""
    create_index: Uint = 0
    kind: Annotated[str, OMIT_JSON] = ""
    kind_uri: Annotated[str, OMIT_JSON] = ""
    modify_index: Uint = 0
    private_key_pem: Annotated[str, OMIT_JSON] = ""
    serial_number: str = ""
    server_uri: Annotated[str, OMIT_JSON] = ""
    service: Annotated[str, OMIT_JSON] = ""
    service_uri: Annotated[str, OMIT_JSON] = ""
    valid_after: Time = NO_TIME
    valid_before: Time = NO_TIME


class IndexedCARoots(QueryMeta, frozen=True):
    """
    The root certificates.

    @ivar active_root_id: the root that signs.
    @ivar trust_domain: the cluster's, which is part of SPIFFE ids.
    """

    active_root_id: str = ""
    roots: tuple[CARoot, ...] = ()
    trust_domain: str = ""


class SignedResponse(Record, frozen=True):
    """
    The response to a client agent's request for its first certificate.

    @ivar connect_ca_roots: the root certificates.
    @ivar manual_ca_roots: the CA certificates, as PEM, of the servers' own certificates.
    @ivar gossip_key: always empty.
    @ivar verify_server_hostname: whether to verify the names in servers' certificates.
    """

    connect_ca_roots: IndexedCARoots = msgspec.field(name="ConnectCARoots", default=IndexedCARoots())
    gossip_key: str = ""
    issued_cert: IssuedCert = IssuedCert()
    manual_ca_roots: tuple[str, ...] | None = msgspec.field(name="ManualCARoots", default=None)
    verify_server_hostname: bool = False
