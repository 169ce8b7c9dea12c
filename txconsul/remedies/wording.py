"""The parts from which remedies are worded."""

from __future__ import annotations

import shlex
from typing import NamedTuple


class RemedySteps(NamedTuple):
    """The text of a remedy, and the command lines in that text, which the doctor also lists separately."""

    text: str
    commands: tuple[str, ...] = ()


def manual(page: str, heading: str) -> str:
    """
    Return the words that name a section of the manual. Give both arguments as literals, so that a test finds them.

    >>> manual("tls.md", "Gossip keys")
    "'Gossip keys' in the manual (docs/tls.md)"
    """
    return f"'{heading}' in the manual (docs/{page})"


def with_name(command: str, name: str) -> str:
    """
    Return the command line C{command} with C{name} as its last argument. The name is quoted for the shell. If it begins
    with a dash, C{--} comes before it, so that the command does not read it as a flag.
    """
    return f"{command} {'-- ' if name.startswith('-') else ''}{shlex.quote(name)}"
