"""
Which instances of a service a prepared query wants, by their health, tags and metadata.

Source: Consul's documentation of the prepared query HTTP API.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from txconsul.door.long_reads import Steps, in_steps
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.prepared_queries import ServiceQuery
from txconsul.records.health import CRITICAL, PASSING

Instances = list[CheckServiceNode]

#: The most cached results. Each takes eight bytes an instance, and keeps its view.
SELECTIONS_KEPT = 256


class Selections:
    """
    Results of prepared queries, cached as long as the query and the view of the service's health are the same objects.
    """

    def __init__(self, selections_kept: int = SELECTIONS_KEPT) -> None:
        self._kept: dict[int, tuple[ServiceQuery, Sequence[CheckServiceNode], Instances]] = {}
        self._selections_kept = selections_kept

    def __len__(self) -> int:
        return len(self._kept)

    def select(self, service: ServiceQuery, instances: Sequence[CheckServiceNode]) -> Steps[Instances]:
        """The instances that a query selects, as a new list in their order."""
        kept = self._kept.get(id(service))
        if kept is None or kept[0] is not service or kept[1] is not instances:
            selected: Instances = []
            for number, some in enumerate(in_steps(instances)):
                if number:
                    yield
                selected += select(service, some)
            if id(service) not in self._kept and len(self._kept) >= self._selections_kept:
                del self._kept[next(iter(self._kept))]
            # both are referenced, so that their identities cannot be reused
            kept = self._kept[id(service)] = (service, instances, selected)
        return kept[2][:]


def select(service: ServiceQuery, instances: Iterable[CheckServiceNode]) -> Instances:
    """The instances that a query selects, in their order."""
    candidates = [*instances]
    if not service.include_all:
        candidates = [
            instance
            for instance in candidates
            if not _is_unfit(instance, service.only_passing, service.ignore_check_ids or ())
        ]
    if service.node_meta:
        wanted = service.node_meta.items()
        candidates = [
            instance
            for instance in candidates
            if instance.node is not None and wanted <= (instance.node.meta or {}).items()
        ]
    if service.service_meta:
        wanted = service.service_meta.items()
        candidates = [
            instance
            for instance in candidates
            if instance.service is not None and wanted <= (instance.service.meta or {}).items()
        ]
    if service.tags:
        tags = [tag.lower() for tag in service.tags]
        unwanted = {tag[1:] for tag in tags if tag.startswith("!")}
        needed = {tag for tag in tags if not tag.startswith("!")}
        candidates = [instance for instance in candidates if needed <= (own := _tags(instance)) and not unwanted & own]
    return candidates


def _is_unfit(instance: CheckServiceNode, only_passing: bool, ignored: tuple[str, ...]) -> bool:
    for check in instance.checks or ():
        status = check.status
        if (status != PASSING if only_passing else status == CRITICAL) and check.check_id not in ignored:
            return True
    return False


def _tags(instance: CheckServiceNode) -> set[str]:
    return {tag.lower() for tag in (instance.service.tags or ())} if instance.service is not None else set()
