"""
What a shell offers when the user presses Tab: names of commands and flags, and of keys, services and nodes from the
agent.

The shell runs the program with the line so far in C{COMP_LINE}, and reads one word per line; see bash's manual,
"Programmable Completion". L{txconsul.cli.completion_install} configures the shells.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from threading import Thread
from typing import TYPE_CHECKING

from txconsul.cli.command_call import Connect
from txconsul.cli.command_table import COMMANDS
from txconsul.cli.dispatch import command_function
from txconsul.language.go.flags import Flag, Parsed

if TYPE_CHECKING:
    from txconsul.cli.api_client import APIClient

#: How long the agent may take. A later response is not waited for.
SECONDS_MAX = 1.0

_PROGRAM_FLAGS = ("autocomplete-install", "autocomplete-uninstall", "help", "version")

Fetch = Callable[["APIClient", str], Iterable[str]]


def _keys(client: APIClient, prefix: str) -> Iterable[str]:
    """The keys with this prefix, up to the next slash."""
    from txconsul.cli.kv_requests import keys

    return keys(client, prefix, "/")


def _service_names(client: APIClient, prefix: str) -> Iterable[str]:
    return client.call("GET", "/v1/catalog/services").fields()


def _node_names(client: APIClient, prefix: str) -> Iterable[str]:
    return [str(node["Node"]) for node in client.call("GET", "/v1/catalog/nodes").objects()]


#: What the arguments of a command are.
_ARGUMENTS: dict[tuple[str, ...], Fetch] = {
    ("force-leave",): _node_names,
    ("intention", "check"): _service_names,
    ("intention", "create"): _service_names,
    ("intention", "delete"): _service_names,
    ("intention", "get"): _service_names,
    ("intention", "match"): _service_names,
    ("kv", "delete"): _keys,
    ("kv", "export"): _keys,
    ("kv", "get"): _keys,
    ("kv", "put"): _keys,
    ("lock",): _keys,
    ("rtt",): _node_names,
}
#: What the values of a flag are, in any command.
_VALUES: dict[str, Fetch] = {"near": _node_names, "node": _node_names, "service": _service_names}


#: Words that shells take as they are. Others are not offered, because bash does not quote them.
_PLAIN = re.compile(r"[\w@%+=:,./-]+")


def completions(line: str, environment: Mapping[str, str], connect: Connect) -> list[str]:
    """
    Return the words that can replace the last word of a line.

    @param line: the program's name and what follows, up to the cursor.
    """
    words = line.split()[1:]
    partial_word = words.pop() if words and not line[-1:].isspace() else ""
    command_name: tuple[str, ...] = ()
    while words and (*command_name, words[0]) in COMMANDS:
        command_name = (*command_name, words.pop(0))
    flags = _flags(command_name)
    flag, equals, start = partial_word.partition("=")
    if partial_word.startswith("-") and not equals:
        dashes = "--" if partial_word.startswith("--") else "-"
        candidates: Iterable[str] = [dashes + item for item in (flags or dict.fromkeys(_PROGRAM_FLAGS))]
    elif partial_word.startswith("-"):
        candidates = [
            f"{flag}={value}" for value in _fetch_names(_VALUES.get(flag.lstrip("-")), start, environment, connect)
        ]
    elif words and _takes_next(words[-1], flags):
        candidates = _fetch_names(_VALUES.get(words[-1].lstrip("-")), partial_word, environment, connect)
    else:
        candidates = [] if words else [key[-1] for key in COMMANDS if key[:-1] == command_name]
        candidates = [*candidates, *_fetch_names(_ARGUMENTS.get(command_name), partial_word, environment, connect)]
    return sorted({word for word in candidates if word.startswith(partial_word) and _PLAIN.fullmatch(word)})


def _flags(name: tuple[str, ...]) -> dict[str, Flag | None]:
    """The flags of a command by name; none of a group."""
    row = COMMANDS.get(name)
    if row is None:
        return {}
    flags: dict[str, Flag | None] = {"help": None}
    if row.target:
        flags.update({flag.name: flag for flag in command_function(row).flags if not flag.hidden})
    return flags


def _takes_next(word: str, flags: Mapping[str, Flag | None]) -> bool:
    """Whether the word is a flag whose value is the next word."""
    flag = flags.get(word.lstrip("-")) if word.startswith("-") else None
    return flag is not None and not flag.kind.boolean


def _fetch_names(fetch: Fetch | None, prefix: str, environment: Mapping[str, str], connect: Connect) -> Sequence[str]:
    """Get names from the agent. After an error or a timeout there are none; a message would disturb the line."""
    if fetch is None:
        return ()
    names: list[str] = []

    def work() -> None:
        from txconsul.net.http_client.agent_settings import read_settings

        try:
            client = connect(read_settings(Parsed({}), environment, lambda _: None))
            names.extend(fetch(client, prefix))
        except Exception:  # an agent's odd response must not show a traceback in the user's line
            names.clear()

    thread = Thread(target=work, daemon=True)
    thread.start()
    thread.join(SECONDS_MAX)
    return () if thread.is_alive() else names


def completion_output(arguments: Sequence[str], environment: Mapping[str, str], connect: Connect) -> str:
    """
    The completions for the line in C{COMP_LINE}, one per line, as the shell reads them.

    @param arguments: of bash: the program's name, the word to replace, and the one before.
    """
    line = environment["COMP_LINE"]
    point = environment.get("COMP_POINT", "")
    if point.isascii() and point.isdigit():
        line = line[: int(point)]
    candidates = completions(line, environment, connect)
    # bash replaces only what follows the last colon or equals sign
    typed = "" if line[-1:].isspace() else (line.split() or [""])[-1]
    replaced = arguments[1] if len(arguments) > 1 else typed
    skip = len(typed) - len(replaced) if typed.endswith(replaced) else 0
    # only bash sets COMP_TYPE; there, a space after a whole word comes from here
    end = " " if "COMP_TYPE" in environment else ""
    return "".join(f"{word[skip:]}{'' if word.endswith('/') else end}\n" for word in candidates)
