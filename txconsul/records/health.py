"""
Health checks in the catalog.

Source: Consul's documentation of checks; Consul's types HealthCheck and HealthCheckDefinition.
"""

from __future__ import annotations

from typing import Annotated

import msgspec

from txconsul.records.base import DURATION_INPUT, DURATION_TEXT, OMIT_JSON, UINT, Duration, Record, Uint

#: The statuses of a check, from best to worst.
PASSING = "passing"
WARNING = "warning"
CRITICAL = "critical"
#: The status of a node or service in maintenance mode; no check has it.
MAINTENANCE = "maintenance"
#: In a query: any status.
ANY = "any"

#: The check that shows whether a node is alive in gossip.
SERF_HEALTH = "serfHealth"
#: How the IDs of the checks start that put a node or an instance into maintenance mode.
MAINTENANCE_IDS = ("_node_maintenance", "_service_maintenance:")


class CheckResult(Record, frozen=True):
    """
    The result of a check: one of the statuses above, and an output text.

    @ivar certain: whether it counts at once, regardless of the thresholds for consecutive results.
    """

    status: str = ""
    output: str = ""
    certain: bool = False


class HealthCheckDefinition(Record, frozen=True):
    """The configuration of a check, as far as known; durations in ns."""

    alias_node: Annotated[str, OMIT_JSON] = ""
    alias_service: Annotated[str, OMIT_JSON] = ""
    body: Annotated[str, OMIT_JSON] = ""
    deregister_critical_service_after: Annotated[Duration, OMIT_JSON, DURATION_TEXT] = 0
    disable_redirects: Annotated[bool, OMIT_JSON] = False
    docker_container_id: Annotated[str, OMIT_JSON] = ""
    grpc: Annotated[str, OMIT_JSON] = ""
    grpc_use_tls: Annotated[bool, OMIT_JSON] = False
    h2_ping: Annotated[str, OMIT_JSON] = msgspec.field(name="H2PING", default="")
    h2_ping_use_tls: Annotated[bool, OMIT_JSON] = False
    http: Annotated[str, OMIT_JSON] = ""
    header: Annotated[dict[str, tuple[str, ...] | None] | None, OMIT_JSON] = None
    interval: Annotated[Duration, OMIT_JSON, DURATION_TEXT] = 0
    method: Annotated[str, OMIT_JSON] = ""
    os_service: Annotated[str, OMIT_JSON] = ""
    output_max_size: Annotated[int, OMIT_JSON, UINT] = 0
    script_args: Annotated[tuple[str, ...] | None, OMIT_JSON] = None
    session_name: Annotated[str, OMIT_JSON] = ""
    shell: Annotated[str, OMIT_JSON] = ""
    tcp: Annotated[str, OMIT_JSON] = ""
    tcp_use_tls: Annotated[bool, OMIT_JSON] = False
    tls_server_name: Annotated[str, OMIT_JSON] = ""
    tls_skip_verify: Annotated[bool, OMIT_JSON] = False
    ttl: Annotated[Duration, OMIT_JSON, DURATION_INPUT] = 0
    timeout: Annotated[Duration, OMIT_JSON, DURATION_TEXT] = 0
    udp: Annotated[str, OMIT_JSON] = ""


class HealthCheck(Record, frozen=True):
    """
    The state of a check of a node or of a service.

    @ivar check_id: unique on its node.
    @ivar service_id: its service; empty for a check of the node.
    @ivar type: C{http}, C{ttl}, C{session}, ...
    @ivar interval: a Go duration, from the definition; C{timeout} likewise.
    """

    check_id: str = ""
    create_index: Uint = 0
    definition: HealthCheckDefinition = HealthCheckDefinition()
    exposed_port: int = 0
    interval: str = ""
    modify_index: Uint = 0
    name: str = ""
    node: str = ""
    notes: str = ""
    output: str = ""
    peer_name: Annotated[str, OMIT_JSON] = ""
    service_id: str = ""
    service_name: str = ""
    service_tags: tuple[str, ...] | None = None
    status: str = ""
    timeout: str = ""
    type: str = ""
