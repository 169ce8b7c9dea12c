"""
The services, nodes and checks that are not passing, and since when. Consul has no such records.

These records are the response of C{/v1/txconsul/health/failing}. Outputs and reasons have up to 300 characters, and
times are those of the leader's clock. If a check was already failing in the snapshot from which the server started,
C{at_least} is true, or C{since} is None.
"""

from __future__ import annotations

from typing import Annotated

from txconsul.records.base import TIME, Record
from txconsul.records.query import ReadRequest

#: The status of a node whose agent does not respond to gossip.
FAILED = "failed"
#: The rows of each list, if the request does not say, and the most that it may ask for.
ROWS_DEFAULT = 100
ROWS_MAX = 1000
#: The most rows of a list of a history, whatever the limit. Their many times take long to encode.
HISTORY_ROWS_MAX = 200

_OptionalTime = Annotated[bytes | None, TIME]


class FailingRequest(ReadRequest, frozen=True):
    """
    @ivar limit: the most rows of each list.
    @ivar service: only this service, with the times of its checks; C{node}: only what is on this node, likewise.
    """

    limit: int = ROWS_DEFAULT
    node: str = ""
    service: str = ""


class FailingCheck(Record, frozen=True):
    """
    @ivar since: when it got its status; None if that is not known.
    @ivar at_least: that may have been earlier.
    """

    node: str = ""
    check_id: str = ""
    since: _OptionalTime = None
    at_least: bool = False


class FailingInstance(Record, frozen=True):
    """
    An instance that is not passing, by its own checks or by those of its node or its sidecars.

    @ivar status: C{critical}, C{warning} or C{maintenance}.
    @ivar sidecars: their service IDs.
    """

    node: str = ""
    service_id: str = ""
    status: str = ""
    sidecars: tuple[str, ...] = ()


class FailingNode(Record, frozen=True):
    """
    A node with a check of its own that is not passing.

    @ivar status: C{failed}, C{critical}, C{warning} or C{maintenance}.
    @ivar check: the name of the oldest check with that status; C{output}: its output, or its start and its end.
    @ivar reason: that of the maintenance.
    @ivar since: see L{FailingCheck}.
    """

    name: str = ""
    status: str = ""
    instances: int = 0
    check: str = ""
    output: str = ""
    reason: str = ""
    since: _OptionalTime = None
    at_least: bool = False


class FailingService(FailingNode, frozen=True):
    """
    A service with an instance that is not passing. An instance has the checks of its node and of its sidecar, too.

    @ivar status: that of its worst instance; C{maintenance} only if none is failing.
    @ivar critical: the number of such instances; C{warning} and C{maintenance} likewise. Each counts once.
    @ivar sidecars: the number of instances that fail only by their sidecars.
    @ivar node: that of C{check}; C{service_id}: that of the instance which it concerns.
    """

    kind: str = ""
    critical: int = 0
    warning: int = 0
    maintenance: int = 0
    sidecars: int = 0
    node: str = ""
    service_id: str = ""


class LostService(Record, frozen=True):
    """A service whose last instance was removed with the node of an agent, and that has not been registered since."""

    name: str = ""
    node: str = ""
    since: _OptionalTime = None


class Failing(Record, frozen=True):
    """
    What is not passing in a datacenter, the worst first. The numbers do not depend on the limit.

    @ivar checks: only if the request names a service or a node.
    @ivar instances: likewise, and without a limit: all others are passing. None if it names neither.
    @ivar total_services: without proxies; None if the token may not read the whole catalog, or if the request names a
        service or a node. C{total_nodes} and C{total_checks} likewise.
    @ivar failing_checks: without those of what is in maintenance, which C{total_checks} lacks too.
    @ivar unavailable_services: those of which no instance gets requests; C{paused_services}: those of them whose
        instances are all in maintenance.
    @ivar lost: those of the last hour, the newest first; C{lost_services}: their number. Both are empty if the request
        names a service or a node.
    """

    services: tuple[FailingService, ...] = ()
    nodes: tuple[FailingNode, ...] = ()
    checks: tuple[FailingCheck, ...] = ()
    instances: tuple[FailingInstance, ...] | None = None
    failing_services: int = 0
    failing_nodes: int = 0
    failing_checks: int = 0
    services_in_maintenance: int = 0
    nodes_in_maintenance: int = 0
    total_services: int | None = None
    total_nodes: int | None = None
    total_checks: int | None = None
    unavailable_services: int = 0
    paused_services: int = 0
    lost: tuple[LostService, ...] = ()
    lost_services: int = 0

    def __len__(self) -> int:
        """Its size in rows, for the cache of responses."""
        return 1 + len(self.services) + len(self.nodes) + len(self.checks) + len(self.instances or ()) + len(self.lost)
