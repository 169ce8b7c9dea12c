"""All kinds of objects in a set."""

from __future__ import annotations

from txconsul.cli.commands.apply.kinds.auth_methods import AuthMethodKind
from txconsul.cli.commands.apply.kinds.config_entries import ENTRIES
from txconsul.cli.commands.apply.kinds.keys import KEYS
from txconsul.cli.commands.apply.kinds.policies import PolicyKind
from txconsul.cli.commands.apply.kinds.roles import RoleKind
from txconsul.cli.commands.apply.objects import SetKind

#: In the order in which they are written.
SET_KINDS: tuple[SetKind, ...] = (PolicyKind(), RoleKind(), AuthMethodKind(), ENTRIES, KEYS)


def kind_for(type: str) -> SetKind:
    """Return the kind that has the objects of a type, such as C{policy} or C{service-defaults}."""
    return next((kind for kind in SET_KINDS if type == kind.TYPE), ENTRIES)
