"""
The services and checks of an agent, as clients register and read them.

Source: Consul's documentation of the agent HTTP API, its service and its check definitions.
"""

from __future__ import annotations

from typing import Annotated

from txconsul.records.base import HIDE_JSON, OMIT_JSON, OMIT_WIRE, Record
from txconsul.records.catalog.services import (
    CheckType,
    ConnectProxyConfig,
    ExposeConfig,
    ExposePath,
    Locality,
    ServiceAddress,
    ServiceConnect,
    ServiceDefinition,
    ServicePort,
    Upstream,
    Weights,
)
from txconsul.records.health import HealthCheck
from txconsul.records.query import ReadRequest, WriteRequest


class CheckDefinition(CheckType, frozen=True):
    """
    A check that is registered on its own, not as part of a service.

    @ivar id: the id of the check; empty for its name.
    @ivar service_id: its service; empty for a check of the node.
    """

    check_id: Annotated[str, HIDE_JSON] = ""
    id: str = ""
    service_id: str = ""
    token: str = ""


class CheckUpdate(Record, frozen=True):
    """The body of C{check/update}."""

    status: str = ""
    output: str = ""


class AgentUpstream(Upstream, frozen=True):
    """An upstream of a proxy, as its own agent returns it."""

    centrally_configured: Annotated[bool, HIDE_JSON] = False
    datacenter: Annotated[str, OMIT_JSON] = ""
    destination_type: Annotated[str, OMIT_JSON] = ""


class AgentExposePath(ExposePath, frozen=True):
    """An exposed path of a proxy, as its own agent returns it."""

    parsed_from_check: bool = False


class AgentExpose(ExposeConfig, frozen=True):
    """The exposed paths of a proxy, as its own agent returns them."""

    paths: Annotated[tuple[AgentExposePath, ...] | None, OMIT_JSON] = None


class AgentProxy(ConnectProxyConfig, frozen=True):
    """The proxy part of a registration, as its own agent returns it."""

    expose: AgentExpose = AgentExpose()
    mode: Annotated[str, OMIT_JSON] = ""
    upstreams: Annotated[tuple[AgentUpstream, ...] | None, OMIT_JSON] = None


class AgentServiceResponse(Record, frozen=True):
    """
    A service, as its own agent returns it.

    @ivar content_hash: changes with any other field; not included in lists.
    """

    address: str = ""
    connect: Annotated[ServiceConnect | None, OMIT_JSON] = None
    content_hash: Annotated[str, OMIT_JSON] = ""
    datacenter: Annotated[str, OMIT_JSON] = ""
    enable_tag_override: bool = False
    id: str = ""
    kind: Annotated[str, OMIT_JSON] = ""
    locality: Annotated[Locality | None, OMIT_JSON] = None
    meta: dict[str, str] | None = None
    peer_name: Annotated[str, OMIT_JSON] = ""
    port: int = 0
    ports: Annotated[tuple[ServicePort, ...], OMIT_JSON, OMIT_WIRE] = ()
    proxy: Annotated[AgentProxy | None, OMIT_JSON] = None
    service: str = ""
    socket_path: Annotated[str, OMIT_JSON] = ""
    tagged_addresses: Annotated[dict[str, ServiceAddress] | None, OMIT_JSON] = None
    tags: tuple[str, ...] | None = None
    weights: Weights = Weights()


class ServiceHealth(Record, frozen=True):
    """
    The aggregated health of a service on its own agent.

    @ivar checks: those of the service and of the node; None if there is no such service.
    """

    aggregated_status: str = ""
    checks: tuple[HealthCheck, ...] | None = None
    service: AgentServiceResponse | None = None


class RegisterServiceRequest(WriteRequest, frozen=True):
    """Register a service. With C{replace_existing_checks}, its checks that are not in the definition are removed."""

    definition: ServiceDefinition = ServiceDefinition()
    replace_existing_checks: bool = False


class RegisterCheckRequest(WriteRequest, frozen=True):
    """Register a check."""

    definition: CheckDefinition = CheckDefinition()


class UpdateCheckRequest(Record, frozen=True):
    """Update the status of a TTL check."""

    datacenter: str = ""
    check_id: str = ""
    status: str = ""
    output: str = ""


class MaintenanceRequest(WriteRequest, frozen=True):
    """Enable or disable maintenance mode of a service or, with an empty id, of the node."""

    service_id: str = ""
    enable: bool = False
    reason: str = ""


class TokenRequest(WriteRequest, frozen=True):
    """
    Replace one of the agent's tokens.

    @ivar name: which one.
    """

    name: str = ""


class LocalRequest(ReadRequest, frozen=True):
    """
    Read a local service or check.

    @ivar id: the id of a service or a check, or the name of a service.
    @ivar hash: wait until the content hash differs from this one.
    """

    id: str = ""
    hash: str = ""
