"""Compares the files of a set with the stored objects, and decides what a run may change. It does no I/O."""

from collections.abc import Callable, Collection
from typing import NamedTuple

from txconsul.cli.commands.apply.findings import Findings, ProblemKind
from txconsul.cli.commands.apply.marks import SetMark
from txconsul.cli.commands.apply.objects import ObjectID, Objects, SetChange, SetObject
from txconsul.cli.commands.apply.options import RunOptions, flag_for, names_of

_EDITED = "somebody has changed it since the last run"


class SetComparison(NamedTuple):
    """
    How the cluster differs from a set.

    @ivar changes: in no order; also those that are refused.
    @ivar kept: the objects of the set that are in no file, and that only C{-prune} deletes.
    @ivar forgotten: the objects that C{-forget} takes out of the set.
    """

    changes: list[SetChange]
    unchanged: int
    kept: list[SetObject]
    forgotten: list[SetObject]


def compare(
    wanted: Objects, stored: Objects, has_existed: Callable[[SetObject], bool], options: RunOptions, findings: Findings
) -> SetComparison:
    """
    Return the changes that make the cluster agree with the files. C{findings} gets the reasons against them.

    @param stored: with their claims.
    @param has_existed: says whether the last run has left an object in the cluster.
    """
    changes = []
    for new in wanted.values():
        change = SetChange(new, stored.get(new.id))
        if change.old is not None and not _needs_write(change, change.old, options, findings):
            continue
        changes.append(change)
        if change.old is not None or not has_existed(new):
            _check_accident(change, options, findings)
        elif not options.may_undo(new):
            advice = f"Remove its file. Otherwise, {flag_for('adopt', new)} creates it again"
            findings.refuse(ProblemKind.DRIFT, f"{change}: somebody has deleted it since the last run. {advice}")
    unchanged = len(wanted) - len(changes)
    own = [one for one in stored.values() if one.claim.owner == options.owner]
    forgotten = [one for one in own if one.id not in wanted and options.forgets(one)]
    left = [one for one in own if one.id not in wanted and not options.forgets(one)]
    deleted = left if options.prune else []
    for one in deleted:
        _check_deletion(one, options, findings)
    if 2 * len(deleted) > len(own) and not options.allow_mass_delete:
        findings.refuse(
            ProblemKind.DELETION,
            f"-prune would delete {len(deleted)} of the set's {len(own)} objects. If no files are missing by mistake,"
            " add -allow-mass-delete.",
        )
    _check_references(wanted, stored, {one.id for one in deleted}, findings)
    for name in _unused(options.adopt, [*wanted.values(), *left]):
        findings.warnings.append(f"-adopt={name} names no object of the set")
    for name in _unused(options.forget, forgotten):
        findings.warnings.append(f"-forget={name} names no object of the set that has neither a file nor a mark")
    changes += [SetChange(one, one, is_deletion=True) for one in deleted]
    return SetComparison(changes, unchanged, [] if options.prune else left, forgotten)


def _needs_write(change: SetChange, old: SetObject, options: RunOptions, findings: Findings) -> bool:
    """Return whether an existing object must be written. C{findings} gets the reason if it must not."""
    is_equal, owner = old.has_content_of(change.target), old.claim.owner
    if old.has_hidden_values:
        findings.warnings.append(f"{change}: the token cannot read its secrets, so they count as unchanged")
    if old.reserved:
        findings.refuse(ProblemKind.OWNERSHIP, f"{change}: {old.reserved}")
        return False
    kind, problem = ProblemKind.OWNERSHIP, ""
    if not owner and not options.may_take(old):
        problem = f"it was made outside the set. {flag_for('adopt', old)} takes it over"
    elif owner and owner not in (options.owner, options.adopt_from):
        problem = f"it belongs to the set {owner}. -adopt-from={owner} takes it over"
    elif old.claim.is_edited and not (old.kind.means_the_same(old, change.target) or options.may_undo(old)):
        kind = ProblemKind.DRIFT
        problem = f"{_EDITED}. Put that change into the file. Otherwise, {flag_for('adopt', old)} overwrites it"
    if problem:
        differences = [] if is_equal else [*old.kind.differences(old, change.target)]
        findings.refuse(kind, f"{change}: {problem}{', with these changes:' if differences else ''}", differences)
    is_marked = old.mark == SetMark(options.owner if old.kind.HAS_MARKS else "")
    return not (is_equal and is_marked and owner == options.owner)


def _check_accident(change: SetChange, options: RunOptions, findings: Findings) -> None:
    """Refuse a file that seems to be in the set by accident, unless a flag names this very object."""
    new = change.target
    if (reason := new.kind.accident(change)) and next(names_of(new)) not in options.adopt:
        advice = f"To store it on purpose, run once with {flag_for('adopt', new)}"
        findings.refuse(ProblemKind.INVALID, f"{change}: {reason}. {advice}")


def _check_deletion(one: SetObject, options: RunOptions, findings: Findings) -> None:
    kind = ProblemKind.DRIFT
    if one.reserved:
        kind, problem = ProblemKind.OWNERSHIP, one.reserved
    elif one.kind.HAS_MARKS and not one.mark.owner:
        problem = "it has lost the set's mark, without which no run deletes it. Delete it by hand"
    elif one.claim.is_edited and not options.may_undo(one):
        problem = f"{_EDITED}. {flag_for('adopt', one)} deletes it nevertheless"
    else:
        return
    alternative = "" if one.mark.owner else f". {flag_for('forget', one)} keeps it, outside the set"
    findings.refuse(kind, f"{one}: it is in no file, but {problem}{alternative}")


def _check_references(wanted: Objects, stored: Objects, deleted: set[ObjectID], findings: Findings) -> None:
    """Find the objects that would name another one which is missing after the run."""
    after = {id: one for id, one in {**stored, **wanted}.items() if id not in deleted}
    for one in after.values():
        for type, name in sorted(deleted.intersection(one.kind.uses(one))):
            findings.refuse(ProblemKind.DELETION, f"{type} {name}: it is in no file, but the {one} names it")
    for one in wanted.values():
        for type, name in one.kind.requires(one):
            if (type, name) not in after and (type, name) not in deleted:
                message = f"{one.file}: the {type} {name} is neither in the set nor in the cluster"
                findings.refuse(ProblemKind.INVALID, message)


def _unused(names: Collection[str], objects: list[SetObject]) -> list[str]:
    """Return those values of a flag that name none of some objects."""
    return sorted(set(names).difference(*map(names_of, objects))) if names else []
