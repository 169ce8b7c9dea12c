"""What is wrong with the objects of a snapshot; see L{txconsul.agent.object_check}."""

from __future__ import annotations

from txconsul.records.base import Record

#: The object, or a part of it, does not work.
FAILS = "fails"
#: It works, but not quite as in Consul.
DIFFERS = "differs"


class ObjectProblem(Record, frozen=True):
    """
    One problem of one object.

    @ivar kind: such as C{auth method}.
    @ivar effect: L{FAILS} or L{DIFFERS}.
    @ivar action: what an operator can do.
    """

    kind: str = ""
    name: str = ""
    effect: str = ""
    cause: str = ""
    action: str = ""


class BrokenObjects(Record, frozen=True):
    """
    The objects of the last restore that still do not work.

    @ivar counts: by kind.
    @ivar examples: the first problems; none for a token that may not restore snapshots.
    """

    counts: dict[str, int] = {}
    examples: tuple[ObjectProblem, ...] = ()
