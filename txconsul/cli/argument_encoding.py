"""
Reads arguments as UTF-8 where they are valid UTF-8, whatever the locale is.

Commands print UTF-8, so their output must be usable as an argument. Python decodes arguments by the locale, and encodes
them in the same way for the operating system. So paths and the words for local programs stay as Python has read them.
"""

from __future__ import annotations

import os
from collections.abc import Sequence

from txconsul.language.go.flags import Flag, Parsed, parse

#: Flags with a local path, beside those that end in -file or -dir. Envoy gets its own paths as text, in JSON.
_PATH_FLAGS = {"backend-option", "ca", "ca-path", "envoy-binary", "file", "filename", "netns", "output", "save"}
_PATH_FLAGS |= {"grpc-ca-path", "prometheus-ca-path", "client-cert", "client-key"}
_PATH_FLAGS |= {"http-addr", "grpc-addr", "envoy-admin-endpoint"}  # an address may be a socket's path
#: Flags that take C{@FILE}.
_SOURCE_FLAGS = {"config", "filter", "kubernetes-ca-cert", "rules"}
#: By command, the index of the argument that may be C{@FILE}.
_SOURCE_ARGUMENT = {"acl set-agent-token": 1, "kv import": 0, "kv put": 1}
#: Commands and groups whose arguments are local paths, or words for a local program.
_LOCAL_COMMANDS = {"acl bootstrap", "config write", "connect envoy", "connect uvicorn", "migrate", "services"}
_LOCAL_COMMANDS |= {"apply", "export", "operator export-for-consul", "snapshot", "validate", "watch"}
_LOCAL_COMMANDS |= {"exec"}  # an agent encodes these words by its own locale, which is mostly the same


def as_text(word: str) -> str:
    """Decode the bytes of an argument as UTF-8. If they are not valid UTF-8, keep the locale's reading."""
    try:
        return os.fsencode(word).decode()
    except UnicodeError:
        return word


def parse_arguments(command: str, flags: Sequence[Flag], words: Sequence[str]) -> Parsed:
    """Parse a command's words as L{parse} does, and apply L{as_text} to all but paths and words for local programs."""
    if all(as_text(word) == word for word in words):
        return parse(flags, words)
    parsed = parse([flag if _is_path(command, flag.name) else _reading_text(flag) for flag in flags], words)
    if command.startswith(tuple(_LOCAL_COMMANDS)) or (command == "intention create" and parsed["file"]):
        return parsed
    for index, word in enumerate(parsed.rest[:1] if command == "lock" else parsed.rest):
        if (command, index) != ("kv restore", 0):  # the snapshot's path
            parsed.rest[index] = _as_source(word) if index == _SOURCE_ARGUMENT.get(command) else as_text(word)
    return parsed


def _is_path(command: str, flag: str) -> bool:
    if flag.endswith(("-file", "-dir")):
        return not flag.startswith("prometheus-")
    return flag in _PATH_FLAGS or (command.startswith("tls ") and flag in ("domain", "key"))  # -domain names files


def _as_source(word: str) -> str:
    return word if word.startswith("@") else as_text(word)


def _reading_text(flag: Flag) -> Flag:
    convert = _as_source if flag.name in _SOURCE_FLAGS else as_text
    return flag._replace(kind=flag.kind._replace(read=lambda word: flag.kind.read(convert(word))))
