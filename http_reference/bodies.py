"""Records for the bodies that routes read or write as plain dicts. Tests compare them with real responses."""

from typing import Annotated

from msgspec import field

from txconsul.records.acl.objects import ACLPolicy, ACLRole, ACLToken
from txconsul.records.agent import AgentServiceResponse
from txconsul.records.base import DURATION_INPUT, Record, Time
from txconsul.records.catalog.usage import ServiceUsage
from txconsul.records.health import HealthCheck
from txconsul.records.kv.sessions import ServiceCheck
from txconsul.records.mesh.federation import FederationState
from txconsul.records.peering import RemoteInfo, StreamStatus
from txconsul.records.txn import TxnError, TxnResult


class NewSession(Record, frozen=True):
    """
    The settings of a new session.

    @ivar node: by default the agent's own.
    @ivar behavior: what happens to its keys when it ends: C{release}, the default, or C{delete}.
    @ivar lock_delay: how long its keys cannot be locked after that; 15 s by default.
    """

    name: str = ""
    node: str = ""
    behavior: str = ""
    ttl: str = ""
    lock_delay: Annotated[int, DURATION_INPUT] = 0
    checks: tuple[str, ...] | None = None
    node_checks: tuple[str, ...] | None = None
    service_checks: tuple[ServiceCheck, ...] | None = None


class BootstrapToken(ACLToken, frozen=True):
    """The first management token. @ivar id: the same as C{secret_id}."""

    id: str = ""


class ExpandedToken(ACLToken, frozen=True):
    """A token. The fields from C{expanded_policies} on need C{?expanded}."""

    expanded_policies: tuple[ACLPolicy, ...] | None = None
    expanded_roles: tuple[ACLRole, ...] | None = None
    namespace_default_policy_ids: tuple[str, ...] | None = None
    namespace_default_role_ids: tuple[str, ...] | None = None
    agent_acl_default_policy: str = ""
    agent_acl_down_policy: str = ""
    resolved_by_agent: str = ""


class PolicyTemplate(Record, frozen=True):
    """A templated policy. @ivar schema: a JSON schema of its variables."""

    template_name: str = ""
    schema: str = ""
    template: str = ""
    description: str = ""


class LocalInstanceHealth(Record, frozen=True):
    """A service of the agent with its checks. @ivar aggregated_status: the worst status of the checks."""

    aggregated_status: str = ""
    service: AgentServiceResponse | None = None
    checks: tuple[HealthCheck, ...] | None = None


class ShownMember(Record, frozen=True):
    """A member of a gossip pool. @ivar status: 1 is alive, 2 leaving, 3 left and 4 failed."""

    name: str = ""
    addr: str = ""
    port: int = 0
    tags: dict[str, str] | None = None
    status: int = 0
    protocol_min: int = 0
    protocol_max: int = 0
    protocol_cur: int = 0
    delegate_min: int = 0
    delegate_max: int = 0
    delegate_cur: int = 0


class _ReadMetadata(Record, frozen=True):
    index: int = 0
    last_contact: int = 0
    known_leader: bool = False
    consistency_level: str = ""
    not_modified: bool = False
    backend: int = 0
    results_filtered_by_acls: bool = field(name="ResultsFilteredByACLs", default=False)


class TxnOutcome(_ReadMetadata, frozen=True):
    """The results or the errors of a transaction. Only one without writes has the other fields."""

    results: tuple[TxnResult, ...] | None = None
    errors: tuple[TxnError, ...] | None = None


class UsageByDatacenter(_ReadMetadata, frozen=True):
    """The numbers of nodes and services in each datacenter."""

    usage: dict[str, ServiceUsage] | None = None


class ShownFederationState(_ReadMetadata, frozen=True):
    """The federation state of one datacenter."""

    state: FederationState | None = None


class ShownStreamStatus(StreamStatus, frozen=True):
    """The state of the connection to a peer."""

    imported_services: tuple[str, ...] | None = None
    exported_services: tuple[str, ...] | None = None


class ShownPeering(Record, frozen=True):
    """A peering with another cluster."""

    id: str = ""
    name: str = ""
    state: str = ""
    partition: str = ""
    deleted_at: Time = b""
    meta: dict[str, str] | None = None
    peer_id: str = ""
    peer_ca_pems: tuple[str, ...] = ()
    peer_server_name: str = ""
    peer_server_addresses: tuple[str, ...] = ()
    stream_status: ShownStreamStatus | None = None
    remote: RemoteInfo | None = None
    create_index: int = 0
    modify_index: int = 0
