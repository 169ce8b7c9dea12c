"""What C{apply} and C{export} print."""

import re

from txconsul.cli.command_call import Call, Failed
from txconsul.cli.commands.apply.comparison import SetComparison
from txconsul.cli.commands.apply.findings import Findings, Problem
from txconsul.cli.commands.apply.objects import SetChange, SetObject
from txconsul.cli.control_characters import escaped_line

#: The codes of terminals for green, yellow and red.
_COLOURS = {"create": 32, "adopt": 33, "update": 33, "delete": 31}
#: What stands before the first of several errors in a message.
_HEADER = re.compile(r"\d+ error(?:s? occurred|\(s\) decoding):\s*\* ")


def counted(number: int, noun: str) -> str:
    """Return a number with a noun in the singular or the plural."""
    return f"{number} {noun}{'s' * (number != 1)}"


def one_line(message: str) -> str:
    """Return a message in one line, also if it lists several errors, or has names with control characters."""
    return escaped_line(re.sub(r"\n\s*\* ", "; ", _HEADER.sub("", message)).strip())


def show_findings(call: Call, findings: Findings) -> None:
    """Print the warnings. @raise Failed: there are problems; the message has all of them."""
    for warning in findings.warnings:
        call.print_error(f"Warning: {one_line(warning)}")
    findings.warnings.clear()
    lines = []
    for problem in findings.problems:
        lines += [one_line(problem.message), *(f"    {escaped_line(line)}" for line in problem.details)]
    if lines:
        raise Failed("\n".join([*lines, "Nothing was changed."]))


class RunReport:
    """
    Prints the changes of a run as they are made, or as one JSON document at its end.

    @ivar owner: the name of the set; empty until its files are read.
    @ivar cut_off: for the JSON document of a dry run that changes intentions: the callers that this would cut off.
    """

    def __init__(self, call: Call, is_dry: bool) -> None:
        self.owner = ""
        self.cut_off: dict[str, object] = {}
        self._call = call
        self._is_dry = is_dry
        self._is_json = call.wants_json()
        self._changes: list[dict[str, object]] = []
        is_plain = call.environment.get("NO_COLOR") or call.environment.get("TERM") == "dumb"
        self._has_colours = call.writes_to_terminal and not is_plain

    def _action(self, change: SetChange) -> str:
        if change.old is None or change.is_deletion:
            return "delete" if change.is_deletion else "create"
        return "update" if change.old.claim.owner == self.owner else "adopt"

    def show(self, change: SetChange) -> None:
        """Print a change."""
        action, target = self._action(change), change.target
        if self._is_json:
            self._changes.append({"Action": action, **_named(target), "File": target.file, "Details": _details(change)})
        else:
            word = f"\x1b[{_COLOURS[action]}m{action}\x1b[0m" if self._has_colours else action
            details = [f"    {escaped_line(line.expandtabs(4))}" for line in _details(change)]
            self._call.print("\n".join([f"{word} {escaped_line(str(target))}", *details]), raw=True)

    def finish(self, comparison: SetComparison) -> None:
        """Print the end of a run that has succeeded."""
        changes, unchanged, kept, forgotten = comparison
        if self._is_json:
            self._print_json(Unchanged=unchanged, Kept=[*map(_named, kept)], Forgotten=[*map(_named, forgotten)])
            return
        self._call.print_lines(f"keep {escaped_line(str(one))} (in no file; -prune deletes it)" for one in kept)
        self._call.print_lines(f"forget {escaped_line(str(one))}" for one in forgotten)
        to_make = " to make" if self._is_dry and changes else ""
        self._call.print(f"Set {self.owner}: {counted(len(changes), 'change')}{to_make}, {unchanged} unchanged.")

    def fail(self, problems: list[Problem]) -> None:
        """Print the JSON document of a run that has failed. Standard error gets the text in either format."""
        if self._is_json:
            listed = [{"Kind": one.kind, "Message": one.message, "Details": one.details} for one in problems]
            self._print_json(Problems=listed)

    def _print_json(self, **fields: object) -> None:
        fields |= {"CutOff": self.cut_off} if self.cut_off else {}
        self._call.print_json({"Set": self.owner, "DryRun": self._is_dry, "Changes": self._changes} | fields)


def _named(one: SetObject) -> dict[str, str]:
    return {"Kind": one.type, "Name": one.name}


def _details(change: SetChange) -> list[str]:
    target, old = change.target, change.old
    if change.is_deletion:
        return []
    if old is None:
        return [*target.kind.differences(None, target)] if target.kind.SHOWS_NEW_CONTENT else []
    if old.has_content_of(target):
        return [*old.losses] or ["only its mark changes" if target.kind.HAS_MARKS else "its value stays"]
    return [*target.kind.differences(old, target), *old.losses]
