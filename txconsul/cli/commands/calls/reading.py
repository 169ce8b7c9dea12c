"""Reads the record of calls from the leaders of all datacenters, and says what it lacks."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator, Mapping
from datetime import datetime
from typing import Any

from txconsul.cli.api_client import APIClient, ApiError, StatusError
from txconsul.cli.command_call import Call
from txconsul.errors import is_unknown_method
from txconsul.records.mesh.call_constants import NO_INSTANCE, NOT_SET, PATH, SETTING

#: Gaps with the same reason are one line if they concern more destinations than this.
SEPARATE_GAPS_MAX = 3
_HIDDEN = "Calls of some destinations are not known: the token may not read their intentions"
_UNITS = ((86400, "d"), (3600, "h"), (60, "m"))

#: An object of a response. Calls and destinations also get their C{Datacenter}.
type Item = dict[str, Any]


class ReadCalls:
    """
    What the leaders of some datacenters have recorded.

    @ivar errors: why a datacenter has not answered, by its name.
    @ivar now: the time of each one that has, in seconds since 1970.
    @ivar hiding: those in which the token may not read all destinations.
    """

    def __init__(self, datacenters: list[str]) -> None:
        """
        Begin without any calls of some datacenters.

        @param datacenters: their names. An empty one stands for that of the client.
        """
        self.datacenters = datacenters
        self.calls: list[Item] = []
        self.destinations: list[Item] = []
        self.errors: dict[str, ApiError] = {}
        self.now: dict[str, float] = {}
        self.hiding = set[str]()

    def read(self, client: APIClient, params: Mapping[str, str], body: Item | None = None) -> None:
        """Add all pages of all datacenters. @param body: a rehearsal."""
        for name in [name for name in self.datacenters if name not in self.errors]:
            page: Item = {"Next": ""}
            try:
                while "Next" in page:
                    query = {**params, "after": page["Next"], "dc": name}
                    query = {key: value for key, value in query.items() if value}
                    page = client.call("GET" if body is None else "POST", PATH, query, body=body).fields()
                    self._add(name, page)
            except ApiError as error:
                self.errors[name] = error

    def _add(self, datacenter: str, page: Item) -> None:
        if "Now" not in page:
            raise ApiError("the agent's answer is no list of calls")
        self.now[datacenter] = _seconds(page["Now"])
        self.calls += [{**one, "Datacenter": datacenter} for one in page["Calls"] or ()]
        self.destinations += [{**one, "Datacenter": datacenter} for one in page["Destinations"] or ()]
        if page["Hidden"]:
            self.hiding.add(datacenter)

    def age(self, item: Item, time: str) -> float:
        """Return the seconds since one of an item's times, by the clock of its leader."""
        return self.now[item["Datacenter"]] - _seconds(item[time])

    # ---- words ----

    def source(self, call: Item) -> str:
        """Return the source of a call, with its peer, or its datacenter if that differs from the destination's."""
        if call.get("SourcePeer"):
            return f"peer:{call['SourcePeer']}/{call['Source']}"
        is_remote = call["Datacenter"] and call["SourceDatacenter"] not in ("", call["Datacenter"])
        return f"{call['Source']} in {call['SourceDatacenter']}" if is_remote else str(call["Source"])

    def destination(self, item: Item) -> str:
        """Return the name of a destination, or that of a call's, with its datacenter if there are several."""
        name: str = item.get("Destination") or item["Name"]
        return f"{name} in {item['Datacenter']}" if len(self.datacenters) > 1 else name

    def last_seen(self, call: Item) -> str:
        """Return the time of a row's last call."""
        return f"{duration(self.age(call, 'LastSeen'))} ago" + (", or later" if "NotAfter" in call else "")

    def gaps(self) -> list[str]:
        """Return a sentence for each reason for which a call may be missing now."""
        lines = [
            f"Calls in {name or 'this datacenter'} are not known: {_why(one)}" for name, one in self.errors.items()
        ]
        lines += [_HIDDEN] if self.hiding else []
        by_reason: dict[str, list[tuple[str, str, int]]] = {}
        for name, reason, text, count in self._gaps_of_destinations():
            by_reason.setdefault(reason, []).append((name, text, count))
        for reason, gaps in by_reason.items():
            if len(gaps) <= SEPARATE_GAPS_MAX:
                lines += [f"Calls of {name} are not known: {text}" for name, text, _ in gaps]
            else:
                names = ", ".join(name for name, _, _ in gaps[:SEPARATE_GAPS_MAX])
                instances = f"{count} instances: " if (count := sum(count for _, _, count in gaps)) else ""
                lines.append(f"Calls of {len(gaps)} destinations, such as {names}, are not known: {instances}{reason}")
        return lines

    def _gaps_of_destinations(self) -> Iterator[tuple[str, str, str, int]]:
        """Yield the destination, the reason, the whole text and the number of instances."""
        served = {one["Name"] for one in self.destinations if one["Instances"] or "Since" in one}
        if not self.errors:  # otherwise the instances may be in a datacenter that has not answered
            for name in sorted({one["Name"] for one in self.destinations} - served):
                yield name, NO_INSTANCE, NO_INSTANCE, 0
        for one in self.destinations:
            for reason, count in one.get("GapCounts", {}).items():
                text = next((gap for gap in one["Gaps"] if gap.endswith(reason)), reason)
                yield self.destination(one), reason, text, count
            if one["Instances"] and not one["Gaps"] and "Since" not in one:
                yield self.destination(one), (reason := "the record has not begun"), reason, 0

    def as_json(self) -> Item:
        """Return the fields for C{-format=json}."""
        return {"Calls": self.calls, "Destinations": self.destinations, "Gaps": self.gaps()}

    def print_limits(self, call: Call, client: APIClient) -> None:
        """Say on standard error how far the record reaches, and what is not known."""
        if watched := [one for one in self.destinations if "Since" in one]:
            newest = min(watched, key=lambda one: self.age(one, "Since"))
            which = self.destination(newest) + (", the shortest," if len(watched) > 1 else "")
            call.print_error(f"The record of {which} reaches back {duration(self.age(newest, 'Since'))}.")
            worst = max(watched, key=lambda one: one["UnwatchedSeconds"])
            if seconds := worst["UnwatchedSeconds"]:
                call.print_error(
                    f"Instances of {self.destination(worst)} did not report for up to {duration(seconds)}."
                )
        for gap in self.gaps():
            call.print_error(f"{gap}.")
        if any(NOT_SET in one.get("GapCounts", ()) for one in self.destinations):
            call.print_error(f"To switch it on for all, which drains their connections once:\n    {_switch_on(client)}")


def all_datacenters(client: APIClient) -> list[str]:
    """Return the names of all datacenters, since intentions apply in all. @raise ApiError: the agent does not tell."""
    return [*client.call("GET", "/v1/catalog/datacenters", error_prefix="Error listing the datacenters").json()]


def _why(error: ApiError) -> str:
    is_old = isinstance(error, StatusError) and (error.status == 404 or is_unknown_method(error))
    return "an agent or the leader runs Consul, or a release before 0.17" if is_old else str(error)


def _switch_on(client: APIClient) -> str:
    """Return the command that sets the setting in C{proxy-defaults}. It must keep an entry that exists."""
    try:
        response = client.call("GET", "/v1/config/proxy-defaults/global", allowed=(200, 404))
        response.read()
        is_new = response.status == 404
    except ApiError:
        is_new = False
    if is_new:
        entry = json.dumps({"Kind": "proxy-defaults", "Name": "global", "Config": {SETTING: True}})
        return f"echo {shlex.quote(entry)} | txconsul config write -"
    read = "txconsul config read -kind=proxy-defaults -name=global"
    return f"{read} | jq '.Config.{SETTING} = true' | txconsul config write -"


def duration(seconds: float) -> str:
    """
    Return a duration in one unit, rounded down.

    >>> duration(119), duration(7300)
    ('119s', '2h')
    """
    size, unit = next(((size, unit) for size, unit in _UNITS if seconds >= 2 * size), (1, "s"))
    return f"{max(int(seconds // size), 0)}{unit}"


def _seconds(time: str) -> float:
    return datetime.fromisoformat(time).timestamp()
