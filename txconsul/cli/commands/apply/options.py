"""The flags of a run that allow more than usual, and the objects that they name."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator
from typing import NamedTuple

from txconsul.cli.commands.apply.objects import SetObject

#: Names every object.
ALL = "all"


class RunOptions(NamedTuple):
    """
    The name of the set, and the flags of a run.

    @ivar adopts_new: C{-adopt} was given without a value.
    @ivar adopt: and C{forget}: the values of these flags, as L{names_of} spells them.
    """

    owner: str
    is_dry: bool = False
    prune: bool = False
    allow_mass_delete: bool = False
    adopts_new: bool = False
    adopt: Collection[str] = ()
    adopt_from: str = ""
    forget: Collection[str] = ()

    def may_undo(self, one: SetObject) -> bool:
        """Return whether the run may undo a change by hand to an object."""
        return _is_named(one, self.adopt)

    def may_take(self, one: SetObject) -> bool:
        """Return whether the run may take over an object of no set."""
        return self.adopts_new or self.may_undo(one)

    def forgets(self, one: SetObject) -> bool:
        """Return whether the set gives up an object that is in no file."""
        return not one.mark.owner and _is_named(one, self.forget)


def names_of(one: SetObject) -> Iterator[str]:
    """Yield the values of a flag that name an object; first the one that names no other."""
    yield ":".join(one.id)
    yield ALL
    if one.type == "key":
        yield from (f"key:{one.name[: at + 1]}" for at, character in enumerate(one.name) if character == "/")


def flag_for(flag: str, one: SetObject) -> str:
    """Return a flag that names an object, quoted for the shell."""
    return f"-{flag}={shlex.quote(f'{one.type}:{one.name}')}"


def _is_named(one: SetObject, names: Collection[str]) -> bool:
    return bool(names) and any(name in names for name in names_of(one))
