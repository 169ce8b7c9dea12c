"""
Checks of nodes without an agent: which ones agents run, and the messages by which they share them.

Source: the README of consul-esm, for the names. Consul has no such records.
"""

from __future__ import annotations

from txconsul.records.base import Duration, Record, Uint
from txconsul.records.catalog.nodes import Node
from txconsul.records.health import HealthCheck
from txconsul.records.query import WriteRequest

#: Keys of a node's metadata, with the value C{true}: its checks are run, and it is pinged.
EXTERNAL_NODE, EXTERNAL_PROBE = "external-node", "external-probe"
#: The check that has the result of the pings.
PROBE_ID, PROBE_NAME = "externalNodeHealth", "External Node Status"
PROBE = "probe"

#: Seconds between two requests of an agent for its share.
POLL_SECONDS = 1.0
#: An agent has its share for so many seconds after such a request.
LEASE_SECONDS = 6.0
#: The most checks, or refusals, in one message.
PAGE_ROWS = 200

#: The field that makes a definition one of each type, in the order in which they are read.
_RUN = {"http": "http", "tcp": "tcp", "udp": "udp", "grpc": "grpc", "h2ping": "h2_ping"}
_NOT_RUN = {"docker": "docker_container_id", "script": "script_args", "os_service": "os_service", "ttl": "ttl"}
_FIELDS = (*_RUN.items(), *_NOT_RUN.items(), ("alias", "alias_node"), ("alias", "alias_service"))


def has_flag(node: Node, key: str) -> bool:
    """Whether a node has L{EXTERNAL_NODE} or L{EXTERNAL_PROBE}."""
    return node.meta is not None and node.meta.get(key) == "true"


def external_type(node: Node, check: HealthCheck) -> str:
    """The type of a check by its definition, or L{PROBE}; empty for none. It needs no interval."""
    if check.check_id == PROBE_ID and has_flag(node, EXTERNAL_PROBE):
        return PROBE
    return next((kind for kind, field in _FIELDS if getattr(check.definition, field)), "")


def why_unsupported(kind: str) -> str:
    """Why no agent runs an external check of this type; empty if they can."""
    return "" if kind in _RUN or kind == PROBE else f"checks of the type {kind} need an agent on their node"


class AssignedCheck(Record, frozen=True):
    """
    A check in an agent's share.

    @ivar check: as it is stored. A probe that is not stored yet has the index 0.
    @ivar service_index: the modify index of its service.
    @ivar critical_for: how long it has been critical.
    @ivar is_refused: the agent has reported that it refuses the check.
    @ivar is_last: no other agent gets the check if this one refuses it.
    """

    node: Node = Node()
    check: HealthCheck = HealthCheck()
    service_index: Uint = 0
    critical_for: Duration = 0
    is_refused: bool = False
    is_last: bool = False


class ShareRequest(WriteRequest, frozen=True):
    """
    An agent asks for the changes of its share. Checks are named by node and ID, in lower case.

    @ivar sequence: that of the last reply; 0 to get the whole share.
    @ivar refused: checks that it cannot run, and C{accepted} those that it can run again.
    """

    node: str = ""
    sequence: int = 0
    refused: tuple[tuple[str, str], ...] = ()
    accepted: tuple[tuple[str, str], ...] = ()


class ShareReply(Record, frozen=True):
    """
    Changes of an agent's share.

    @ivar sequence: 1 if the whole share starts with this reply.
    @ivar is_complete: no further changes are waiting.
    @ivar stands_back: consul-esm is registered, so the share is empty.
    @ivar lacks_permission: there are checks, and the token may write none of them.
    """

    sequence: int = 0
    changed: tuple[AssignedCheck, ...] = ()
    removed: tuple[tuple[str, str], ...] = ()
    is_complete: bool = False
    stands_back: bool = False
    lacks_permission: bool = False
