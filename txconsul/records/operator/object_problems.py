"""What is wrong with stored objects, and with those of a snapshot; see L{txconsul.features.doctor.object_check}."""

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


class WarnedObjects(Record, frozen=True):
    """
    The stored objects of one kind that have a warning.

    @ivar texts: one for each of the first objects that the caller may read, of C{count} in all.
    """

    count: int = 0
    texts: tuple[str, ...] = ()


class ObjectWarnings(Record, frozen=True):
    """
    The probable mistakes in a server's state.

    @ivar tokens: those whose secrets contain a reference. The texts are their accessor IDs.
    @ivar has_guessable_token: one of these secrets is a reference and nothing else.
    """

    config_entries: WarnedObjects = WarnedObjects()
    binding_rules: WarnedObjects = WarnedObjects()
    tokens: WarnedObjects = WarnedObjects()
    has_guessable_token: bool = False
