"""The files of the project, for tests that read them."""

from __future__ import annotations

from pathlib import Path

from tests import ROOT

PACKAGE = ROOT / "txconsul"


def modules() -> dict[str, Path]:
    """Every module of the package and of the simulation, by its dotted name."""
    found = {}
    for path in sorted([*PACKAGE.rglob("*.py"), *(ROOT / "simulation").rglob("*.py")]):
        parts = path.relative_to(PACKAGE.parent).with_suffix("").parts
        found[".".join(parts[:-1] if parts[-1] == "__init__" else parts)] = path
    return found


def package(module: str) -> str:
    """The package below C{txconsul} that a module is in, or C{simulation}; empty for C{txconsul} itself."""
    return module.removeprefix("txconsul").lstrip(".").partition(".")[0]


CONTRIB = ROOT / "contrib"
RULES = CONTRIB / "prometheus" / "txconsul.rules.yml"
