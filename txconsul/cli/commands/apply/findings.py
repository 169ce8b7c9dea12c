"""The problems and the warnings of a run."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import StrEnum, auto
from typing import NamedTuple

from txconsul.cli.api_client import AgentUnreachable, StatusError
from txconsul.cli.command_call import Failed


class ProblemKind(StrEnum):
    """What sort of cause has stopped a run. Programs read these names, which docs/apply.md explains."""

    INVALID = auto()
    DRIFT = auto()
    OWNERSHIP = auto()
    DELETION = auto()
    ORDER = auto()
    PERMISSION = auto()
    RECORD = auto()
    CONFLICT = auto()
    INTERRUPTED = auto()
    UNREACHABLE = auto()
    ERROR = auto()


class Problem(NamedTuple):
    """A reason against a run. @ivar details: for an existing object, how its file would change it."""

    kind: ProblemKind
    message: str
    details: tuple[str, ...] = ()


@dataclass
class Findings:
    """What the checks of a run have found. One problem prevents all writes."""

    problems: list[Problem] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)

    def refuse(self, kind: ProblemKind, message: str, details: Iterable[str] = ()) -> None:
        """Add a problem."""
        self.problems.append(Problem(kind, message, tuple(details)))


class RunStopped(Failed):
    """Ends a run with a problem of a known kind."""

    def __init__(self, kind: ProblemKind, message: str) -> None:
        super().__init__(message)
        self.kind = kind


def kind_of(error: BaseException, otherwise: ProblemKind = ProblemKind.ERROR) -> ProblemKind:
    """Return the kind of problem that an error is. @param otherwise: that of an error which no request has raised."""
    match error:
        case RunStopped():
            return error.kind
        case KeyboardInterrupt():
            return ProblemKind.INTERRUPTED
        case AgentUnreachable():
            return ProblemKind.UNREACHABLE
        case StatusError():
            return ProblemKind.PERMISSION if error.status == 403 else ProblemKind.ERROR
    return otherwise
