"""The lines that name the callers of a rehearsal. This does no I/O."""

from __future__ import annotations

from typing import NamedTuple

from txconsul.cli.commands.calls.reading import Item, ReadCalls, some_of
from txconsul.records.mesh.call_constants import DENIED, RouteKind

#: Callers that only may be cut off have at most so many lines, and a line has at most so many callers.
UNCERTAIN_LINES_MAX, NAMES_MAX = 50, 20
_REQUESTS_DECIDE = "Permissions or a JWT decide, and requests are not recorded"
_GATEWAY_DECIDES = "Intentions cannot name it, so any deny also refuses it if it comes through a mesh gateway"
_ROUTES: dict[str, str] = {
    RouteKind.SPLIT: "The split of {route} may send calls to {name}",
    RouteKind.FAILOVER: "The failover of {route} may send calls to {name}",
    RouteKind.TRANSPARENT: "A transparent proxy needs the allow for its route to {route}",
}
_OTHER_ROUTE = "The route of {route} may need the allow"


class CutOffCaller(NamedTuple):
    """
    A caller that a change cuts off.

    @ivar seen: the words for its calls.
    @ivar doubt: why it only may be cut off; empty if it will be.
    """

    source: str
    destination: str
    seen: str
    doubt: str

    def line(self, surely: str, perhaps: str) -> str:
        """Return its line, which begins with one of two texts."""
        facts = f"{self.source} => {self.destination}: {self.seen}"
        return f"{perhaps} {facts}. {self.doubt}" if self.doubt else f"{surely} {facts}"


def callers_of(found: ReadCalls) -> list[CutOffCaller]:
    """Return the callers of a rehearsal, the certain ones first. Of several reasons, each has the most direct one."""
    callers: dict[tuple[str, ...], CutOffCaller] = {}
    named = set[tuple[str, ...]]()
    places: dict[str, set[str]] = {}
    for call in found.calls:
        places.setdefault(found.source(call), set()).add(call["SourceDatacenter"])
    for call in sorted(found.calls, key=lambda one: (one["Effect"] != DENIED, "ArrivedAt" in one)):
        pair = call["Source"], call.get("SourcePeer", ""), call["SourceDatacenter"], call["Destination"]
        if "ArrivedAt" not in call or pair not in named:
            source = found.source(call)
            # The warning of a write does not know its own datacenter, so it cannot leave that one out.
            if not call["Datacenter"] and call["SourceDatacenter"] and len(places[source]) > 1:
                source += f" in {call['SourceDatacenter']}"
            callers.setdefault((*pair, call["Datacenter"]), _caller(found, call, source))
        named.add(pair)
    return [*callers.values()]


def _caller(found: ReadCalls, call: Item, source: str) -> CutOffCaller:
    seen = f"count {call['Count']}, last seen {found.last_seen(call)}"
    if "ArrivedAt" not in call:
        doubt = _GATEWAY_DECIDES if call["Source"].startswith("spiffe://") else _REQUESTS_DECIDE
        return CutOffCaller(source, found.destination(call), seen, "" if call["Effect"] == DENIED else doubt)
    name = call["Destination"]  # the call's datacenter is where it has arrived, and not that of this name
    route = call.get("Route", "a service that the token may not read")
    doubt = _ROUTES.get(call["RouteKind"], _OTHER_ROUTE).format(route=route, name=name)
    return CutOffCaller(source, name, f"{seen}, at {found.destination(call, 'ArrivedAt')}", doubt)


def rehearsal_lines(found: ReadCalls) -> list[str]:
    """Return a line for each caller. Many that only may be cut off are grouped by their destination and reason."""
    callers = callers_of(found)
    uncertain = [caller for caller in callers if caller.doubt]
    if len(uncertain) <= UNCERTAIN_LINES_MAX:
        return [_line([caller]) for caller in callers]
    by_reason: dict[tuple[str, str], list[CutOffCaller]] = {}
    for caller in uncertain:
        by_reason.setdefault((caller.destination, caller.doubt), []).append(caller)
    groups = sorted(by_reason.values(), key=len, reverse=True)
    lines = [_line([caller]) for caller in callers if not caller.doubt]
    lines += map(_line, groups[:UNCERTAIN_LINES_MAX])
    if rest := groups[UNCERTAIN_LINES_MAX:]:
        names = some_of([*dict.fromkeys(group[0].destination for group in rest)], NAMES_MAX)
        lines.append(f"May cut off {sum(map(len, rest))} more, at {names}")
    return lines


def _line(group: list[CutOffCaller]) -> str:
    first = group[0]
    if len(group) == 1:
        return first.line("Would cut off", "May cut off")
    names = some_of([caller.source for caller in group], NAMES_MAX)
    return f"May cut off {len(group)} callers of {first.destination}: {names}. {first.doubt}"
