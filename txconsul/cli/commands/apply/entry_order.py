"""
Finds an order of changes of config entries that the servers accept, by trying them on a copy of the state.

No fixed order does: a new subset needs its resolver before the splitter, and dropping one needs the opposite.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from itertools import groupby

from txconsul.cli.commands.apply.findings import Findings, ProblemKind
from txconsul.cli.commands.apply.objects import ObjectID, SetChange, SetObject
from txconsul.errors import RequestRefused
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.kinds import KINDS
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.weak_decode import from_mapping
lazy from txconsul.state.store import Store

_INTENTIONS = "service-intentions"
_FIRST_KINDS = (
    *("mesh", "proxy-defaults", "jwt-provider", "inline-certificate", "file-system-certificate", "service-defaults"),
    *("service-resolver", "service-splitter", "service-router", _INTENTIONS),
)
#: The kinds that need the subsets or the protocol of a service.
_USING_KINDS = ("service-resolver", "service-splitter", "service-router", _INTENTIONS, "ingress-gateway")
#: The kinds that users write, in the order in which they are tried first.
ENTRY_KINDS = (*_FIRST_KINDS, *(kind for kind in KINDS if kind not in (*_FIRST_KINDS, "bound-api-gateway")))


def record_of(entry: SetObject) -> ConfigEntry:
    """Return the record of a config entry."""
    return from_mapping(KINDS[entry.type], entry.content)[0]


def order_entries(
    changes: list[SetChange], stored: list[SetObject], is_complete: bool, findings: Findings
) -> list[SetChange]:
    """
    Return changes of config entries in an order that the servers accept. Those without a place are last.

    @param is_complete: C{stored} has all entries. Otherwise a refusal may be wrong, and is only a warning.
    """
    if not changes:
        return []
    store = Store()
    for entry in stored:
        if not entry.reserved:
            _try(store, entry, "upsert-unchecked")
    ordered: list[SetChange] = []
    waiting: list[SetChange] = []
    refusals: dict[ObjectID, str] = {}
    # Trying all waiting changes again after each single one would take quadratic time.
    for _, stage in groupby(sorted(changes, key=lambda change: (_stage(change), change.target.name)), _stage):
        waiting += stage
        while accepted := [*_accepted(store, waiting, refusals)]:
            ordered += accepted
            waiting = [change for change in waiting if refusals[change.target.id]]
    present = {entry.id: entry for entry in stored if not entry.reserved}
    for change in ordered:
        present.pop(change.target.id, None)
        present |= {} if change.is_deletion else {change.target.id: change.target}
    needs_commits = False
    for change, users in _with_users(store, waiting, present):
        cause = f"this would break {' and '.join(map(_with_owner, users))}, which must change first: " if users else ""
        line = f"{change}: {cause}{refusals[change.target.id]}"
        if is_complete:
            findings.refuse(ProblemKind.ORDER, line)
            needs_commits |= not users
        else:
            findings.warnings.append(f"{line}, unless that is due to entries that the token cannot read")
    if needs_commits:
        advice = "Servers accept these changes in no order. If the files are right, make them in two commits."
        findings.refuse(ProblemKind.ORDER, advice)
    findings.warnings += _early_admissions(ordered + waiting)
    return ordered + waiting


def _accepted(store: Store, changes: list[SetChange], refusals: dict[ObjectID, str]) -> Iterator[SetChange]:
    """Try each change once, and yield those that the store takes. C{refusals} gets the reasons for the others."""
    for change in changes:
        refusals[change.target.id] = _try(store, change.target, "delete" if change.is_deletion else "upsert")
        if not refusals[change.target.id]:
            yield change


def _with_users(
    store: Store, refused: list[SetChange], present: dict[ObjectID, SetObject]
) -> Iterator[tuple[SetChange, list[SetObject]]]:
    """
    Yield each refused change with the other entries that it would break. A server's error does not name them.

    @param present: the entries of the store.
    """
    by_service = defaultdict[str, list[SetObject]](list)
    for entry in sorted(present.values(), key=lambda entry: ENTRY_KINDS.index(entry.type)) if refused else ():
        if entry.type in _USING_KINDS:
            for service in {name.lower() for name in (entry.name, *record_of(entry).related_services)}:
                by_service[service].append(entry)
    changing = {change.target.id for change in refused}
    for change in refused:
        target = change.target
        users = [entry for entry in by_service[target.name.lower()] if entry.id != target.id]
        for entry in users:
            _try(store, entry, "delete-unchecked")
        is_possible = not _try(store, target, "delete" if change.is_deletion else "upsert")
        broken = [entry for entry in users if is_possible and _try(store, entry, "upsert")]
        _try(store, target, "delete-unchecked")
        for entry in filter(None, [present.get(target.id), *users]):
            _try(store, entry, "upsert-unchecked")
        yield change, [entry for entry in broken if entry.id not in changing]


def _with_owner(entry: SetObject) -> str:
    return f"the {entry} of the set {entry.mark.owner}" if entry.mark.owner else f"the {entry}"


def _try(store: Store, entry: SetObject, op: str) -> str:
    """Change the store, or return why it refuses that."""
    try:
        store.config_entries.change(1, ConfigEntryRequest(op=op, entry=record_of(entry).normalize()))
    except RequestRefused as error:
        return str(error)
    return ""


def _stage(change: SetChange) -> tuple[int, int]:
    """
    Return when a change is tried first: writes by their kind, and then deletions in reverse.

    The intentions of C{*} apply to the callers that a service does not list. So a service lists new callers before
    they change, and drops old ones afterwards. Otherwise a caller that is refused before and after might get in.
    """
    position = ENTRY_KINDS.index(change.target.type)
    if change.target.type == _INTENTIONS:
        before, after = _sources(change)
        return position, 1 if change.target.name == "*" else 2 if before - after else 0
    return (2 * len(ENTRY_KINDS) - position if change.is_deletion else position), 0


def _sources(change: SetChange) -> list[set[tuple[str, str]]]:
    """Return the callers that an entry of intentions lists before and after a change."""
    return [
        {(source.get("Peer", ""), source.get("Name", "")) for source in entry.content.get("Sources", ())}
        if entry
        else set()
        for entry in (change.old, None if change.is_deletion else change.target)
    ]


def _early_admissions(ordered: list[SetChange]) -> Iterator[str]:
    """Yield a warning for each service that lists a new caller only after the intentions of C{*} have changed."""
    has_changed = False
    for change in ordered:
        if change.target.type == _INTENTIONS:
            before, after = _sources(change)
            if has_changed and after - before:
                yield (
                    f"{change}: it gains sources after the intentions of * have changed, so that a caller that it"
                    " refuses may get in for a moment. Add the sources in one commit, and make the rest in the next."
                )
            is_same = change.old is not None and not change.is_deletion and change.old.has_content_of(change.target)
            has_changed |= change.target.name == "*" and not is_same
