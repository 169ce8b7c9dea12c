"""
The settings of locality-aware routing, in C{service-resolver} and C{proxy-defaults} entries.

Source: Consul's documentation of service resolvers, and of routing traffic to local upstreams.
"""

from __future__ import annotations

from typing import Annotated

from txconsul.errors import InvalidRequest
from txconsul.records.base import OMIT_JSON, Record

ORDER_BY_LOCALITY, FAILOVER = "order-by-locality", "failover"


class ServiceResolverFailoverPolicy(Record, frozen=True):
    """
    The order of failover targets: C{sequential} or C{order-by-locality}.

    C{FailoverPolicy} in C{proxy-defaults} sets it for all resolvers. A cluster peer's target has the region that the
    peer's servers had when the peering was established.

    @ivar regions: for C{order-by-locality}, the preferred one first.
    """

    mode: Annotated[str, OMIT_JSON] = ""
    regions: Annotated[tuple[str, ...] | None, OMIT_JSON] = None


class ServiceResolverPrioritizeByLocality(Record, frozen=True):
    """Whether near instances are preferred: C{none} or C{failover}."""

    mode: Annotated[str, OMIT_JSON] = ""


def check_locality(priority: ServiceResolverPrioritizeByLocality | None) -> None:
    """@raise InvalidRequest: there is no such mode."""
    if priority is not None and priority.mode not in ("", "none", FAILOVER):
        raise InvalidRequest("PrioritizeByLocality mode must be one of '', 'none', or 'failover'")


def check_failover_policy(policy: ServiceResolverFailoverPolicy | None, where: str = "") -> None:
    """@raise InvalidRequest: there is no such mode. The message starts with C{where}."""
    if policy is not None and policy.mode not in ("", "sequential", ORDER_BY_LOCALITY):
        raise InvalidRequest(f"{where}Failover-policy mode must be one of '', 'sequential', or 'order-by-locality'")
