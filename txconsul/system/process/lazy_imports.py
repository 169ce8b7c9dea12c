"""Lets a command that runs for long survive an upgrade, which may replace or delete the files of its modules."""

from __future__ import annotations

import sys
from types import LazyImportType


def resolve_lazy_imports() -> None:
    """
    Import all that txconsul's loaded modules name in a C{lazy import}, and all that those modules name in turn.

    Packages are left out, since their lazy names are only for programs that import them.
    """
    done: set[str] = set()
    while names := {name for name in [*sys.modules] if name.startswith("txconsul.")} - done:
        done |= names
        for module in [sys.modules[name] for name in sorted(names)]:
            if "__path__" not in vars(module):
                for name in [name for name, value in vars(module).items() if isinstance(value, LazyImportType)]:
                    getattr(module, name)
