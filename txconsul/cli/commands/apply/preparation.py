"""Everything that a run asks the cluster before its first write."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import chain

from txconsul.cli.api_client import AgentUnreachable, StatusError
from txconsul.cli.commands.apply.comparison import SetComparison, compare
from txconsul.cli.commands.apply.directory import SetDirectory
from txconsul.cli.commands.apply.findings import Findings, ProblemKind, kind_of
from txconsul.cli.commands.apply.kinds.table import SET_KINDS
from txconsul.cli.commands.apply.last_runs import LastRuns
from txconsul.cli.commands.apply.objects import ObjectID, Objects, SetChange, SetKind, SetObject, SetScope, Unreadable
from txconsul.cli.commands.apply.options import RunOptions
from txconsul.cli.commands.apply.record_update import RecordUpdate, check_permissions, plan_updates
from txconsul.cli.objects.datacenter_client import ClusterClient, NeededPermission
from txconsul.errors import TxconsulError

DENIED = "the token may not list them"
_EMPTY_FOLDER = (
    "this folder is empty, like a submodule that is not checked out, so -prune deletes nothing. Check it out, remove"
    " it, or add a file .gitkeep to it. Otherwise, add -allow-mass-delete."
)


def read_stored(
    cluster: ClusterClient, scope: SetScope, progress: Callable[[str], object]
) -> tuple[dict[ObjectID, SetObject], dict[SetKind, str]]:
    """Return the stored objects that the token may read, and for each kind that cannot be listed, the reason."""
    stored: dict[ObjectID, SetObject] = {}
    unlisted = {}
    for kind in SET_KINDS:
        try:
            for one in kind.list_stored(cluster, scope):
                progress(f"Reading the cluster: {len(stored)}")
                stored[one.id] = one
        except Unreadable as error:
            unlisted[kind] = str(error)
        except StatusError as error:
            if error.status != 403:
                raise
            unlisted[kind] = DENIED
    return stored, unlisted


def prepare(
    cluster: ClusterClient,
    files: SetDirectory,
    options: RunOptions,
    findings: Findings,
    progress: Callable[[str], object],
) -> tuple[SetComparison, list[RecordUpdate]]:
    """
    Return the changes of a run in their order, and those of its records. C{findings} gets all reasons against them.

    @raise RunStopped: a record cannot be read.
    """
    last_runs = LastRuns(cluster, options)
    owners = tuple(filter(None, (options.owner, options.adopt_from)))
    stored, unlisted = read_stored(cluster, SetScope(owners, files.key_prefix, files.objects), progress)
    stored = last_runs.with_claims(stored, files, findings)
    listed = [SetChange(one, None) for one in files.objects.values() if one.kind not in unlisted]
    for one in files.objects.values():
        if reason := unlisted.get(one.kind):
            problem = ProblemKind.PERMISSION if reason == DENIED else ProblemKind.INVALID
            findings.refuse(problem, f"{one.file}: {one.kind.PLURAL} cannot be read: {reason}")
    for kind, record in last_runs.own.items():
        if options.prune and kind in unlisted and record.versions:
            findings.warnings.append(f"the set has {kind.PLURAL} that cannot be pruned: {unlisted[kind]}")
    # Lists leave out what the token may not read. Such an object must not count as missing.
    readable = _permitted(cluster, listed, lambda one: one.target.kind.permissions(one.target, "read"), findings)
    wanted = {one.target.id: one.target for one in readable}
    comparison = compare(wanted, stored, last_runs.has_existed, options, findings)
    if not options.allow_mass_delete and any(change.is_deletion for change in comparison.changes):
        for folder in files.empty_folders:
            findings.refuse(ProblemKind.DELETION, f"{folder}: {_EMPTY_FOLDER}")
    _check_changes(cluster, comparison.changes, findings, progress)
    updates = plan_updates(last_runs, files, stored, comparison, unlisted, findings)
    if cluster.has_acls and not options.is_dry:
        _permitted(cluster, comparison.changes, _permissions_to_write, findings)
        check_permissions(cluster, updates, findings)
    return comparison._replace(changes=_in_order(cluster, comparison.changes, stored, findings)), updates


def _check_changes(
    cluster: ClusterClient, changes: list[SetChange], findings: Findings, progress: Callable[[str], object]
) -> None:
    for at, change in enumerate(changes):
        progress(f"Checking changes: {at} of {len(changes)}")
        try:
            change.target.kind.check(cluster, change)
        except AgentUnreachable:
            raise
        except TxconsulError as error:
            findings.refuse(kind_of(error, ProblemKind.INVALID), f"{change}: {error}")


def _in_order(cluster: ClusterClient, changes: list[SetChange], stored: Objects, findings: Findings) -> list[SetChange]:
    first: list[SetChange] = []
    last: list[SetChange] = []
    for kind in SET_KINDS:
        of_kind = [change for change in changes if change.target.kind is kind]
        stored_of_kind = [one for one in stored.values() if one.kind is kind]
        ordered = kind.order(cluster, of_kind, stored_of_kind, findings)
        first += [change for change in ordered if not (change.is_deletion and kind.IS_DELETED_LAST)]
        last[:0] = [change for change in ordered if change.is_deletion and kind.IS_DELETED_LAST]
    return first + last


def _permissions_to_write(change: SetChange) -> Iterable[NeededPermission]:
    kind = change.target.kind
    for one in filter(None, (change.target, change.old)):  # the stored name may have another letter case
        yield from kind.permissions(one, "write")
    if not change.is_deletion:
        yield from kind.permissions_for_content(change)


def _permitted(
    cluster: ClusterClient,
    changes: list[SetChange],
    permissions: Callable[[SetChange], Iterable[NeededPermission]],
    findings: Findings,
) -> list[SetChange]:
    """Return the changes for which the token has the permissions. Each of the others is a problem."""
    if not cluster.has_acls:
        return changes
    permitted = []
    for kind in SET_KINDS:
        needs = [(change, set(permissions(change))) for change in changes if change.target.kind is kind]
        denied = kind.datacenter(cluster).denied(chain.from_iterable(needed for _, needed in needs))
        for change, needed in needs:
            if lacking := sorted(needed & denied):
                message = f"{change}: the token lacks {', '.join(map(str, lacking))}{kind.where(cluster)}"
                findings.refuse(ProblemKind.PERMISSION, message)
            else:
                permitted.append(change)
    return permitted
