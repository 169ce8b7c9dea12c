"""
The flags of the agent, and what they set.

Consul's names, with one dash or two. Most are declared with the setting that they set.

Source: Consul's "Agent CLI reference".
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from txconsul.configuration.deprecated import OLD_KEYS
from txconsul.configuration.schema import SETTINGS
from txconsul.configuration.sections.transports import LINKS, NAME
from txconsul.configuration.setting_declaration import Setting
from txconsul.configuration.value_types import BOOL, DURATION, INT, STRING, STRING_MAP, STRINGS
from txconsul.language.duration import format_duration
from txconsul.language.go.flags import (
    LIST,
    OPTIONAL_BOOL,
    OPTIONAL_DURATION,
    OPTIONAL_INT,
    OPTIONAL_STRING,
    PAIRS,
    Flag,
    FlagError,
    parse,
)
from txconsul.language.go.flags import STRING as TEXT


@dataclass(frozen=True)
class AgentFlags:
    """
    The agent's command line.

    @ivar values: keys of a configuration file and their values.
    @ivar origins: dotted key to the flag that set it.
    @ivar config_files: files and directories in their order.
    @ivar config_expand: replace the references to variables and files in values.
    @ivar hcl: fragments given with C{-hcl}.
    @ivar warnings: about flags of older versions.
    @ivar rest: arguments after the flags.
    @ivar directory: where relative paths of TLS files and of C{-hcl} start; empty for the working directory.
    """

    values: dict[str, object] = field(default_factory=dict)
    origins: dict[str, str] = field(default_factory=dict)
    config_files: tuple[str, ...] = ()
    config_format: str = ""
    dev: bool = False
    hcl: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    rest: tuple[str, ...] = ()
    directory: str = ""
    config_expand: bool = False


_CONFIG_FILES = "config-files"
_KINDS = {
    BOOL: OPTIONAL_BOOL,
    STRING: OPTIONAL_STRING,
    INT: OPTIONAL_INT,
    DURATION: OPTIONAL_DURATION,
    STRINGS: LIST,
    STRING_MAP: PAIRS,
}
_OLD = {"join": "start_join", "join-wan": "start_join_wan"}
#: Flags by the keys that they set. Of two flags for one key, the last one given here wins.
_KEYS = (
    _OLD
    | {"non-voting-server": "read_replica"}
    | {setting.flag: key for key, setting in SETTINGS.items() if setting.flag}
)


def _usage(setting: Setting) -> str:
    text = setting.help.replace("`", "") or "Accepted as by Consul's agent, but it has no effect."
    return text + " May be repeated." * (setting.type.kind in (STRINGS, STRING_MAP))


#: For L{parse}; C{-config-dir} and C{-config-file} share one list, since their order counts.
AGENT_FLAGS: tuple[Flag, ...] = (
    *(Flag(setting.flag, _KINDS[setting.type.kind], _usage(setting)) for setting in SETTINGS.values() if setting.flag),
    Flag(
        "config-dir",
        LIST,
        "Directory whose .json and .hcl files are read, in the order of their names. May be repeated.",
        into=_CONFIG_FILES,
    ),
    Flag("config-expand", OPTIONAL_BOOL, "Replace ${env:NAME} and ${file:PATH} in the values of files and of -hcl."),
    Flag("config-file", LIST, "File to read, JSON or HCL by its extension. May be repeated.", into=_CONFIG_FILES),
    Flag("config-format", TEXT, "Format of all files whatever their extension: 'hcl' or 'json'."),
    Flag("dc", OPTIONAL_STRING, "Short for -datacenter.", into="datacenter"),
    Flag("dev", OPTIONAL_BOOL, "Development: one server that keeps everything in memory."),
    Flag("hcl", LIST, "A piece of configuration in HCL, read after everything else. May be repeated."),
    Flag("join", LIST, "Older spelling of -retry-join. May be repeated."),
    Flag("join-wan", LIST, "Older spelling of -retry-join-wan. May be repeated."),
    Flag("non-voting-server", OPTIONAL_BOOL, "Older spelling of -read-replica."),
    Flag(
        "transport",
        LIST,
        f"Transport of a link ({', '.join(LINKS)}), as 'LINK=NAME key=value ...'. May be repeated.",
    ),
)


def _split_transport(argument: str) -> tuple[str, str]:
    """Split the value of C{-transport} into the link and its setting. The error omits options, which may be secret."""
    link, separator, setting = argument.partition("=")
    link = link.strip()
    if not separator or link not in LINKS:
        problem = f"unknown link {link!r}" if separator and NAME.fullmatch(link) else "the link is missing"
        raise FlagError(
            f"invalid value for flag -transport: {problem}; write 'LINK=NAME key=value ...' with one of the links"
            f" {', '.join(LINKS)}"
        )
    return link, setting


def agent_flags(arguments: Sequence[str]) -> AgentFlags:
    """
    Parse the agent's command line.

    @raise FlagError: a flag is unknown or has a value of the wrong kind.
    @raise HelpWanted: C{-h} or C{-help} was given.
    """
    parsed = parse(AGENT_FLAGS, arguments)
    values: dict[str, Any] = {}
    origins = {}
    for name, key in _KEYS.items():
        if name not in parsed.given:
            continue
        value = parsed[name]
        *path, last_name = key.split(".")
        block = values
        for step in path:
            block = block.setdefault(step, {})
        block[last_name] = format_duration(value) if key in SETTINGS and SETTINGS[key].type.kind == DURATION else value
        origins[key] = f"-{name}"
    for link, setting in map(_split_transport, parsed["transport"]):
        values.setdefault("transports", {})[link] = setting
        origins[f"transports.{link}"] = "-transport"
    warnings = []
    for name, old_key in _OLD.items():
        if values.get(old_key):
            new_key = OLD_KEYS[old_key]
            values[new_key] = [*values.get(new_key, []), *values.pop(old_key)]
            warnings.append(f"The flag '-{name}' is deprecated. Use the '-retry-{name}' flag instead.")
    return AgentFlags(
        values,
        origins,
        tuple(parsed[_CONFIG_FILES]),
        parsed["config-format"],
        bool(parsed["dev"]),
        tuple(parsed["hcl"]),
        tuple(warnings),
        tuple(parsed.rest),
        config_expand=bool(parsed["config-expand"]),
    )
