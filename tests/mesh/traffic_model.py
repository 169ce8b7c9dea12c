"""Which instances get the requests for a service, as the manual says. This uses nothing of the product."""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

#: The service has these instances. Their values are their C{Meta.version}.
VERSIONS = {"db-1": "v1", "db-2": "v1", "db-3": "v2"}
#: Another service, with one instance that always passes.
STANDBY = "standby"
#: Who responds to a request that fails.
NOBODY = "nobody"
#: A sample's share may differ this much from the model's. Each of three equal instances must still respond.
_TOLERANCE = 0.3

#: The part of the requests that each instance gets.
Shares = dict[str, float]


def without_sidecar(instance: str) -> str:
    """Return the name with which an instance responds at its own address."""
    return f"{instance} without its sidecar"


class Situation(NamedTuple):
    """
    The state and the config entries of the service.

    @ivar states: for each instance C{passing}, C{warning}, C{critical} or C{maintenance}, separated by spaces.
    @ivar resolver: fields of its C{service-resolver}. Failovers and redirects lead to L{STANDBY}.
    @ivar splits: those of its C{service-splitter}.
    @ivar weights: for each instance, the weights while it passes and while it has a warning.
    @ivar is_linked: whether a terminating gateway links it. Callers omit that while they have a healthy sidecar.
    """

    states: str
    resolver: Mapping[str, Any] = {}
    splits: Sequence[Mapping[str, Any]] = ()
    weights: Sequence[tuple[int, int]] = ((1, 1),) * len(VERSIONS)
    is_linked: bool = False


class TrafficRules(NamedTuple):
    """
    What the manual says about one way to a service.

    @ivar warnings: whether an instance with a warning counts as healthy.
    @ivar weights: whether the weights of instances apply.
    @ivar entries: whether resolvers and splitters apply.
    @ivar routes_by_entries: whether warnings and weights also count if the service has a resolver or a splitter.
    @ivar sidecars: whether it leads to the sidecars, and not to the instances' own addresses.
    @ivar terminating: whether it leads through a terminating gateway, of which callers see only the health.
    @ivar fallback: whether it has a failover of its own to L{STANDBY}, as a prepared query can.
    """

    warnings: bool = False
    weights: bool = False
    entries: bool = False
    routes_by_entries: bool = False
    sidecars: bool = False
    terminating: bool = False
    fallback: bool = False


def expected_shares(situation: Situation, rules: TrafficRules) -> Shares:
    """Return who gets the requests."""
    if rules.routes_by_entries and (situation.resolver or situation.splits):
        rules = rules._replace(warnings=True, weights=True)
    shares: Counter[str] = Counter()
    for split in (rules.entries and situation.splits) or [{"Weight": 100}]:
        weights = {STANDBY: 1} if "Service" in split else _resolve(situation, rules, split.get("ServiceSubset", ""))
        for name, weight in weights.items():
            responder = name if rules.sidecars or name not in VERSIONS else without_sidecar(name)
            shares[responder] += split["Weight"] / 100 * weight / sum(weights.values())
    return {name: share for name, share in shares.items() if share}


def _resolve(situation: Situation, rules: TrafficRules, subset_name: str) -> dict[str, int]:
    """Return the weights of those who get the requests for a subset, or for the service if the name is empty."""
    resolver = situation.resolver if rules.entries else {}
    if "Redirect" in resolver:
        return {STANDBY: 1}
    subset_name = subset_name or resolver.get("DefaultSubset", "")
    subset = resolver["Subsets"][subset_name] if subset_name else {}
    usable = {"passing", "warning"} if rules.warnings and not subset.get("OnlyPassing") else {"passing"}
    members, healthy = {}, {}
    for name, state, (passing, warning) in zip(VERSIONS, situation.states.split(), situation.weights, strict=True):
        if subset.get("Filter") in (None, f"Service.Meta.version == {VERSIONS[name]}"):
            members[name] = (warning if state == "warning" else passing) if rules.weights else 1
            if state in usable and members[name]:
                healthy[name] = members[name]
    if healthy:
        return healthy
    if rules.terminating:
        return dict.fromkeys(members, 1) or {NOBODY: 1}
    return {STANDBY if rules.fallback or "Failover" in resolver else NOBODY: 1}


def agrees(sample: Counter[str], shares: Shares) -> bool:
    """Return whether only those have responded who may, and each about as often as it should."""
    return sample.keys() <= shares.keys() and all(
        abs(sample[name] / sample.total() - share) < _TOLERANCE for name, share in shares.items()
    )
