"""
The choice of a service's addresses by the weights of its instances, for C{dns_config.use_weights}.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from itertools import batched
from math import floor
from typing import NamedTuple

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.python.failure import Failure

from txconsul.api.dns import resource_records as rr
from txconsul.api.dns.catalog_lookups import Instances
from txconsul.api.dns.message import Question
from txconsul.api.dns.settings import DNSSettings
from txconsul.basics.steps import Steps, finish
from txconsul.door.read_responses import View
from txconsul.language.dns_names import Name, ParsedName, lower_name
from txconsul.system.scheduling.time_slices import TimeSlicer

#: Instances that are weighed in one step.
STEP_INSTANCES = 500
#: Bytes in memory: of an empty L{WeightedHosts}, and of each address or host name in it.
_TABLE_BYTES, _HOST_BYTES = 1200, 120


class WeightedItems[Item: Hashable]:
    """
    Items that are drawn by weight, without repetition. The time for a draw does not depend on their number.

    Items are grouped by their weight, rounded up to a power of two. A draw picks an item by this rounded weight, and
    accepts it with the probability C{weight / rounded}, which is above one half (rejection sampling).
    """

    def __init__(self) -> None:
        self._weights: dict[Item, int] = {}
        self._groups: dict[int, list[Item]] = {}

    def __len__(self) -> int:
        return len(self._weights)

    def add(self, item: Item, weight: int) -> None:
        """Add a new item. Its weight must be positive."""
        self._weights[item] = weight
        self._groups.setdefault(1 << (weight - 1).bit_length(), []).append(item)

    def choose(self, count: int, random: Callable[[], float]) -> list[Item]:
        """Draw up to C{count} items. C{random} returns a number from 0 to below 1."""
        sizes_by_weight = {rounded: len(self._groups[rounded]) for rounded in sorted(self._groups, reverse=True)}
        total_weight = sum([rounded * size for rounded, size in sizes_by_weight.items()])
        chosen: list[Item] = []
        while total_weight and len(chosen) < count:
            point = floor(random() * total_weight)
            for rounded, size in sizes_by_weight.items():
                if point < rounded * size:
                    break
                point -= rounded * size
            group, index = self._groups[rounded], point // rounded
            if point % rounded < self._weights[item := group[index]]:
                group[index], group[size - 1] = group[size - 1], item
                sizes_by_weight[rounded] -= 1
                total_weight -= rounded
                chosen.append(item)
        return chosen


class WeightedHosts(NamedTuple):
    """
    The hosts that may answer one question about a service. Host names are used only if there is no address, and the
    one for the CNAME record is then chosen by weight too.

    Hosts with weight 0 are left out unless all have it. To decide that, a question for A ignores the instances with
    only an IPv6 address, and one for AAAA those with only an IPv4 address.
    """

    addresses: WeightedItems[bytes]
    names: WeightedItems[Name]


class Weigher:
    """Makes the L{WeightedHosts} of a question once for each result of a read, and caches them with its view."""

    def __init__(self, settings: DNSSettings, clock: IReactorTime) -> None:
        self._settings = settings
        self._slicer = TimeSlicer(clock)
        self._waiting: dict[Hashable, list[Deferred[WeightedHosts]]] = {}

    def hosts(
        self, question: Question, lookup: ParsedName, instances: Instances, view: View | None
    ) -> WeightedHosts | Deferred[WeightedHosts]:
        """Return the hosts for a question; a Deferred if many instances have to be weighed first."""
        cache_key = WeightedHosts, lower_name(question.name), question.type
        hosts: WeightedHosts | None = None if view is None else view.derived.get(cache_key)
        if hosts is not None:
            return hosts
        steps = self._weigh(question, lookup, instances, view, cache_key)
        if len(instances) <= STEP_INSTANCES:
            return finish(steps)
        if (key := (cache_key, id(instances))) not in self._waiting:
            self._slicer.queue(steps).addBoth(self._on_weighed, key)
        self._waiting.setdefault(key, []).append(waiter := Deferred[WeightedHosts]())
        return waiter

    def _on_weighed(self, hosts: WeightedHosts | Failure, key: Hashable) -> None:
        for waiting in self._waiting.pop(key):
            waiting.callback(hosts)

    def _weigh(
        self, question: Question, lookup: ParsedName, instances: Instances, view: View | None, form: Hashable
    ) -> Steps[WeightedHosts]:
        datacenter = rr.datacenter_of(self._settings, lookup)
        host_weights: dict[bytes | Name, int] = {}
        for batch in batched(instances, STEP_INSTANCES, strict=False):
            for instance in rr.usable(batch, lookup.port):
                host, _ = rr.instance_host(self._settings, instance, datacenter, question)
                target = rr.host_name(host) if isinstance(host, str) else rr.has_type(host, question.type) and host
                if target:
                    host_weights[target] = host_weights.get(target, 0) + max(rr.weight_of(instance), 0)
            yield
        hosts, are_all_zero = WeightedHosts(WeightedItems(), WeightedItems()), not any(host_weights.values())
        for number, (target, weight) in enumerate(host_weights.items(), 1):
            if weight or are_all_zero:
                if isinstance(target, bytes):
                    hosts.addresses.add(target, weight or 1)
                else:
                    hosts.names.add(target, weight or 1)
            if number % STEP_INSTANCES == 0:
                yield
        if view is not None:
            view.keep(form, hosts, _TABLE_BYTES + len(host_weights) * _HOST_BYTES)
        return hosts
