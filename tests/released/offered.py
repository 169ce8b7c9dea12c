"""
The names that txconsul offers today, and those of the last release. The files in C{names} have one in each line.

C{names/samples.txt} has settings with values that it has accepted. A recording does not change that file.
"""

import re
from collections.abc import Iterable, Iterator
from pathlib import Path

from http_reference.document import make_document
from tests import ROOT
from tests.cli.invoking import invoke
from tests.extending_page import public_names
from txconsul.cli.command_table import COMMANDS
from txconsul.cli.dispatch import command_function
from txconsul.configuration.schema import CONFIGURATION
from txconsul.configuration.value_types import BlockKind, BlockList, BlockMap, ValueKind

NAMES = Path(__file__).parent / "names"


def released(kind: str) -> list[str]:
    """Return the lines of a file in C{names}."""
    return (NAMES / f"{kind}.txt").read_text().splitlines()


def commands(*words: str) -> Iterator[str]:
    """Yield each command that the help lists, alone and with each of its flags, also those that the help leaves out."""
    outcome = invoke(*words, "-h")
    text = outcome.out.decode() + outcome.err
    if words:
        yield " ".join(words)
        flags = re.findall(r"^  (-[a-z][\w-]*)", text, re.M)
        if COMMANDS[words].target:
            flags += [f"-{flag.name}" for flag in command_function(COMMANDS[words]).flags if flag.hidden]
        yield from (" ".join([*words, flag]) for flag in flags)
    for listed in re.findall(r"(?:Available commands are|Subcommands):\n((?: {4}\S.*\n?)+)", text):
        for line in listed.splitlines():
            yield from commands(*words, line.split()[0])


def settings(kind: ValueKind = CONFIGURATION, prefix: str = "", outer: tuple[int, ...] = ()) -> Iterator[str]:
    """Yield each key of the configuration files, also those in blocks. A block inside itself is not repeated."""
    block = kind.of if isinstance(kind, BlockList | BlockMap) else kind
    if isinstance(block, BlockKind) and id(block) not in outer:
        yield from (prefix + alias for alias in block.aliases)
        for name, inner in block.fields.items():
            yield prefix + name
            yield from settings(inner, f"{prefix}{name}.", (*outer, id(block)))


def routes() -> Iterator[str]:
    """Yield a method and a path for each operation of the HTTP reference."""
    for path, methods in make_document()["paths"].items():
        yield from (f"{method.upper()} {re.sub(r'{.*?}', 'x', path)}" for method in methods)


def record_names() -> None:
    """Replace the released names with today's. Routes are only added."""
    python = (ROOT / "tests/rules/names/python.txt").read_text().splitlines()
    today: dict[str, Iterable[str]] = {
        "commands": commands(),
        "settings": settings(),
        "routes": [*released("routes"), *routes()],  # the file also has samples that the reference lacks
        "python": [*python, *public_names()],
    }
    for kind, names in today.items():
        (NAMES / f"{kind}.txt").write_text("\n".join(sorted(set(names))) + "\n")
