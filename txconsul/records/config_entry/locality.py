"""
Locality-aware routing, which is of the Enterprise edition. Only the declarations are here.

Source: Consul's documentation of service resolvers.
"""

from __future__ import annotations

from typing import Annotated

from txconsul.errors import InvalidRequest
from txconsul.records.base import OMIT_JSON, Record


class ServiceResolverFailoverPolicy(Record, frozen=True):
    """The order of failover targets: C{sequential} or C{order-by-locality}."""

    mode: Annotated[str, OMIT_JSON] = ""
    regions: Annotated[tuple[str, ...] | None, OMIT_JSON] = None


class ServiceResolverPrioritizeByLocality(Record, frozen=True):
    """Whether near instances are preferred: C{none} or C{failover}."""

    mode: Annotated[str, OMIT_JSON] = ""


def check_locality(priority: ServiceResolverPrioritizeByLocality | None) -> None:
    """@raise InvalidRequest: C{PrioritizeByLocality} is set, which is a feature of Consul Enterprise."""
    if priority is not None and priority.mode:
        raise InvalidRequest("Prioritize-by-locality requires Consul Enterprise ")
