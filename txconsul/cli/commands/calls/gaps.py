"""Adds up the gaps of all datacenters, and says what the record lacks. A rehearsal ends with 0 only without a gap."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator
from typing import NamedTuple

from txconsul.cli.api_client import APIClient, ApiError, StatusError
from txconsul.cli.command_call import Call
from txconsul.cli.commands.calls.reading import ANY, Item, ReadCalls, duration, name_of, some_of
from txconsul.errors import is_unknown_method
from txconsul.records.mesh.call_constants import GAP_TEXTS, PERIOD_SECONDS, SETTING, GapCode
lazy from txconsul.remedies.datacenters import FORGET
lazy from txconsul.remedies.wording import with_name

#: Gaps with the same reason are one line if they concern more destinations than this.
SEPARATE_GAPS_MAX = 3
_WITHOUT_RECORD = "an agent or the leader runs Consul, or a release before 0.17"
_WITHOUT_CONDITIONS = "an agent or the leader runs 0.17, which cannot show that no caller is missed"
#: A leader of 0.17 gives only whole texts.
_WITHOUT_DETAILS = {"Code": GapCode.OLD_RELEASE, "Reason": "ask for one of them to learn why", "Instances": 0}


class Gap(NamedTuple):
    """A reason for which calls may be missing. @ivar code: a L{GapCode}, or one of a later release."""

    code: str
    text: str


class _DestinationGap(NamedTuple):
    """@ivar text: the reason, with the names of some instances."""

    destination: str
    code: str
    reason: str
    text: str
    instances: int = 0


def gaps_of(found: ReadCalls) -> list[Gap]:
    """Return all reasons for which a call may be missing."""
    return [*dict.fromkeys([*gaps_of_mesh(found), *_grouped(_gaps_of_destinations(found))])]


def gaps_of_mesh(found: ReadCalls) -> Iterator[Gap]:
    """Yield the gaps that no single leader can see."""
    if found.unrehearsed:
        names = some_of(found.unrehearsed, SEPARATE_GAPS_MAX)
        yield Gap(GapCode.OTHER_ENTRIES, f"Only intentions are rehearsed, and not the change of {names}")
    for name, error in found.errors.items():
        if lacks_record(error):
            yield _of_datacenter(GapCode.OLD_RELEASE, name, _WITHOUT_RECORD)
        else:
            yield _of_datacenter(GapCode.NO_RESPONSE, name, str(error))
    for name in sorted(found.outdated):
        yield _of_datacenter(GapCode.OLD_RELEASE, name, _WITHOUT_CONDITIONS)
    if len(found.crossings) > 1:
        yield Gap(GapCode.ROUTES_DIFFER, "The datacenters differ in the routes between them")
    if found.hiding:
        yield Gap(GapCode.HIDDEN, "Calls of some destinations are not known: the token may not read their intentions")


def lacks_record(error: Exception) -> bool:
    """Return whether an error is that of a program that records no calls."""
    return isinstance(error, StatusError) and (error.status == 404 or is_unknown_method(error))


def _of_datacenter(code: GapCode, name: str, reason: str) -> Gap:
    return Gap(code, f"Calls in {name or 'this datacenter'} are not known: {reason}")


def _gaps_of_destinations(found: ReadCalls) -> Iterator[_DestinationGap]:
    def plain(name: str, code: GapCode) -> _DestinationGap:
        return _DestinationGap(name, code, GAP_TEXTS[code], GAP_TEXTS[code])

    served = {one["Name"] for one in found.destinations if one["Instances"] or "Since" in one}
    if not found.errors:  # otherwise the instances may be in a datacenter that has not answered
        for name in sorted({one["Name"] for one in found.destinations} - served):
            yield plain(name_of(name), GapCode.NO_INSTANCE)
    for one in found.destinations:
        details = one.get("GapDetails") or [_WITHOUT_DETAILS] * len(one["Gaps"])
        for text, gap in zip(one["Gaps"], details, strict=True):
            yield _DestinationGap(found.destination(one), gap["Code"], gap["Reason"], text, gap["Instances"])
        if one["Instances"] and not one["Gaps"] and "Since" not in one:
            yield plain(found.destination(one), GapCode.NOT_BEGUN)


def _grouped(gaps: Iterator[_DestinationGap]) -> Iterator[Gap]:
    groups: dict[tuple[str, str], list[_DestinationGap]] = {}
    for gap in gaps:
        groups.setdefault((gap.code, gap.reason), []).append(gap)
    for (code, reason), group in groups.items():
        names = [*dict.fromkeys(gap.destination for gap in group)]
        if len(names) <= SEPARATE_GAPS_MAX:
            yield from (Gap(code, f"Calls of {gap.destination} are not known: {gap.text}") for gap in group)
        else:
            which = f"{len(names)} destinations, such as {', '.join(names[:SEPARATE_GAPS_MAX])}"
            count = sum(gap.instances for gap in group)
            instances = f"{count} instances: " if count > 1 else ""
            yield Gap(code, f"Calls of {which}, are not known: {instances}{reason}")


# ---- output ----


def record_as_json(found: ReadCalls) -> Item:
    """Return how far the record can be trusted, for C{-format=json}. Each of the C{Gaps} has one of C{GapCodes}."""
    gaps = gaps_of(found)
    return {
        "Destinations": found.destinations,
        "Gaps": [gap.text for gap in gaps],
        "GapCodes": [gap.code for gap in gaps],
    }


def print_limits(call: Call, client: APIClient, found: ReadCalls) -> None:
    """Say on standard error how far the record reaches, what is not known, and what helps."""
    if watched := [one for one in found.destinations if "Since" in one]:
        newest = min(watched, key=lambda one: (found.age(one, "Since"), one["Name"] == ANY))
        which = found.destination(newest) + (", the shortest," if len(watched) > 1 else "")
        call.print_error(f"The record of {which} reaches back {duration(found.age(newest, 'Since'))}.")
        worst = max(watched, key=lambda one: one["UnwatchedSeconds"])
        if seconds := worst["UnwatchedSeconds"]:
            call.print_error(f"Instances of {found.destination(worst)} did not report for up to {duration(seconds)}.")
    gaps = gaps_of(found)
    for gap in gaps:
        call.print_error(f"{gap.text}.")
    codes = {gap.code for gap in gaps}
    if GapCode.TOO_SHORT in codes and not found.period:
        call.print_error(f"The period is {duration(PERIOD_SECONDS)}, unless -since names another one.")
    for name in found.added:
        if name in found.errors:
            call.print_error(
                f"If {name} is gone for good, run {with_name(FORGET, name)}. In a cluster that is not secured, put"
                " -unsecured before the name."
            )
    if GapCode.NOT_SET in codes:
        call.print_error(f"To switch it on for all, which drains their connections once:\n    {_switch_on(client)}")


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
