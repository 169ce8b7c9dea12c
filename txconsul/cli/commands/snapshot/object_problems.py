"""Shows the problems of a snapshot's objects, for C{snapshot restore} and C{migrate check}."""

from __future__ import annotations

import textwrap
from collections.abc import Iterator, Sequence
from typing import BinaryIO

from txconsul.cli.command_call import Call
from txconsul.cli.commands.progress import ProgressLines
from txconsul.cli.commands.snapshot.file import open_archive
from txconsul.records.operator.object_problems import FAILS, ObjectProblem
lazy from txconsul.features.doctor.object_check.snapshot_file import load_state, problems_of_state
lazy from txconsul.leader.takeover import stored_role

#: The most names that the text shows for one cause.
_NAMES_MAX = 5


def warnings_after_restore(call: Call, file: BinaryIO, own_primary: str) -> list[str]:
    """
    Return the warnings for after the restore of a snapshot file; none if all its objects work.

    @param own_primary: the target datacenter, if it has no other one as its primary.
    """
    show = ProgressLines(call).show_check
    try:
        file.seek(0)
        with open_archive(file) as (_, state):
            problems = problems_of_state(store := load_state(state, show), None, show)
    except Exception as error:  # nothing here may prevent a restore; the servers may be of a later release
        return [f"Warning: the restored objects were not checked: {error}"]
    warnings = []
    if lines := [*format_problems([problem for problem in problems if problem.effect == FAILS])]:
        heading = "Warning: the restored state has objects that do not work."
        advice = "'txconsul doctor' shows them until they are repaired."
        warnings.append("\n".join([heading, "", *lines, advice]))
    if own_primary and stored_role(store, own_primary) is False:
        warnings.append(
            "Warning: this is the snapshot of a secondary datacenter. Tokens and config entries can be written here"
            f' only when all servers have primary_datacenter = "{own_primary}" in their configuration.'
        )
    return warnings


def format_problems(problems: Sequence[ObjectProblem]) -> Iterator[str]:
    """Yield a paragraph for each cause, with the objects that have it."""
    names: dict[tuple[str, str, str, str], list[str]] = {}
    for problem in problems:
        names.setdefault((problem.effect, problem.kind, problem.cause, problem.action), []).append(problem.name)
    for (effect, kind, cause, action), all_names in names.items():
        more = f" and {len(all_names) - _NAMES_MAX} more" if len(all_names) > _NAMES_MAX else ""
        yield wrap(f"{effect.upper()}: {kind} {', '.join(all_names[:_NAMES_MAX])}{more}")
        yield wrap(cause, "  ")
        yield wrap(f"To do: {action}", "  ")
        yield ""


def wrap(text: str, indent: str = "") -> str:
    """Wrap a text. That also replaces the line breaks of users' names by spaces."""
    return textwrap.fill(
        text, 100, initial_indent=indent, subsequent_indent="  ", break_on_hyphens=False, break_long_words=False
    )
