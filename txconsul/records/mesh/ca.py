"""
The replicated data of the mesh's certificate authority.

Source: Consul's documentation of the service mesh's certificate management; Consul's types CARequest and CARoot.
"""

from __future__ import annotations

from typing import Annotated, Any

from txconsul.records.base import HIDE_JSON, OMIT_JSON, OMIT_WIRE, Record, Time, Uint
from txconsul.records.query import WriteRequest
from txconsul.records.raft.log import NO_TIME


class CARoot(Record, frozen=True):
    """
    A root certificate.

    @ivar id: its fingerprint.
    @ivar active: whether it signs. Exactly one does.
    @ivar earlier_certs: the cross-signed certificates of the roots before it, the newest first. Consul has none. They
        are not among C{intermediate_certs}, since proxies trust the keys of those, also after a lockout.
    @ivar external_trust_domain: the first part of the trust domain.
    @ivar rotated_out_at: when it was replaced as the active one; zero before that.
    """

    active: bool = False
    create_index: Uint = 0
    earlier_certs: Annotated[tuple[str, ...] | None, HIDE_JSON, OMIT_WIRE] = None
    external_trust_domain: str = ""
    id: str = ""
    intermediate_certs: tuple[str, ...] | None = None
    modify_index: Uint = 0
    name: str = ""
    not_after: Time = NO_TIME
    not_before: Time = NO_TIME
    private_key_bits: int = 0
    private_key_type: str = ""
    root_cert: str = ""
    rotated_out_at: Annotated[Time, HIDE_JSON] = NO_TIME
    serial_number: Uint = 0
    signing_cert: Annotated[str, OMIT_JSON] = ""
    signing_key: Annotated[str, OMIT_JSON] = ""
    signing_key_id: str = ""


class CAConsulProviderState(Record, frozen=True):
    """The state of the built-in provider for one configuration."""

    create_index: Uint = 0
    id: str = ""
    intermediate_cert: str = ""
    modify_index: Uint = 0
    private_key: str = ""
    root_cert: str = ""


class CAConfiguration(Record, frozen=True):
    """
    The provider and its configuration.

    @ivar provider: such as C{consul}.
    @ivar config: the provider's settings.
    """

    cluster_id: Annotated[str, HIDE_JSON] = ""
    config: dict[str, Any] | None = None
    create_index: Uint = 0
    force_without_cross_signing: bool = False
    modify_index: Uint = 0
    provider: str = ""
    state: dict[str, str] | None = None


class CARequest(WriteRequest, frozen=True):
    """
    Change the data.

    @ivar op: C{set-config}, C{set-roots}, C{set-provider-state}, C{delete-provider-state}, C{set-roots-config} or
        C{increment-provider-serial}.
    @ivar index: of the roots to replace.
    """

    config: CAConfiguration | None = None
    index: Uint = 0
    op: str = ""
    provider_state: CAConsulProviderState | None = None
    roots: tuple[CARoot | None, ...] | None = None


class CALeafRequest(WriteRequest, frozen=True):
    """A leaf certificate was signed: C{increment-index}."""

    op: str = ""
