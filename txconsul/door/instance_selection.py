"""
Which instances of a service a prepared query selects, by their health, tags and metadata.

Source: Consul's documentation of the prepared query HTTP API.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from txconsul.basics.sized_cache import Budget, SizedCache
from txconsul.basics.steps import Steps
from txconsul.door.long_reads import in_steps
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.prepared_queries import ServiceQuery
from txconsul.records.health import CRITICAL, PASSING

Instances = list[CheckServiceNode]

#: The share of the budget for the selections of queries.
SELECTIONS_SHARE = 1 / 4
#: Bytes for each instance of a selection: it may have the last reference to the list of all, and to their records.
_INSTANCE_BYTES = 300


class Selections:
    """
    Results of prepared queries, cached as long as the query and the view of the service's health are the same objects.
    """

    def __init__(self, budget: Budget) -> None:
        self._cached: SizedCache[int, tuple[ServiceQuery, Sequence[CheckServiceNode], Instances]] = SizedCache(
            "query_selections", budget, share=SELECTIONS_SHARE
        )

    def __len__(self) -> int:
        return len(self._cached)

    def select(self, service: ServiceQuery, instances: Sequence[CheckServiceNode]) -> Steps[Instances]:
        """The instances that a query selects, as a new list in their order."""
        cached = self._cached.get(id(service))
        if cached is None or cached[0] is not service or cached[1] is not instances:
            selected: Instances = []
            for number, batch in enumerate(in_steps(instances)):
                if number:
                    yield
                selected += select(service, batch)
            cached = (service, instances, selected)  # both are referenced, so that their identities cannot be reused
            self._cached.pop(id(service))
            self._cached.offer(id(service), cached, (len(instances) + 3) * _INSTANCE_BYTES)
        else:
            self._cached.hits += 1
        return cached[2][:]


def select(service: ServiceQuery, instances: Iterable[CheckServiceNode]) -> Instances:
    """The instances that a query selects, in their order."""
    candidates = [*instances]
    if not service.include_all:
        ignored = service.ignore_check_ids or ()
        candidates = [row for row in candidates if not _is_unhealthy(row, service.only_passing, ignored)]
    if service.node_meta:
        required = service.node_meta.items()
        candidates = [row for row in candidates if row.node is not None and required <= (row.node.meta or {}).items()]
    if service.service_meta:
        required = service.service_meta.items()
        candidates = [row for row in candidates if row.service and required <= (row.service.meta or {}).items()]
    if service.tags:
        tags = [tag.lower() for tag in service.tags]
        excluded_tags = {tag[1:] for tag in tags if tag.startswith("!")}
        required_tags = {tag for tag in tags if not tag.startswith("!")}
        candidates = [
            row for row in candidates if required_tags <= (own := _lowercase_tags(row)) and not excluded_tags & own
        ]
    return candidates


def _is_unhealthy(instance: CheckServiceNode, only_passing: bool, ignored: tuple[str, ...]) -> bool:
    for check in instance.checks or ():
        status = check.status
        if (status != PASSING if only_passing else status == CRITICAL) and check.check_id not in ignored:
            return True
    return False


def _lowercase_tags(instance: CheckServiceNode) -> set[str]:
    return {tag.lower() for tag in (instance.service.tags or ())} if instance.service is not None else set()
