"""
All settings by their keys, and what follows from them: the schema of configuration files, and the defaults.

Source: Consul's "Agent configuration file reference".
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.deprecated import OLD_KEYS
from txconsul.configuration.sections.other import OTHER_SETTINGS
from txconsul.configuration.setting_declaration import Setting, iter_settings
from txconsul.configuration.value_types import BOOL, BlockKind, ValueKind

_DECLARED = tuple(iter_settings(AgentConfiguration))
#: Settings that are computed from others.
COMPUTED = tuple(setting for setting in _DECLARED if setting.computed)
#: All others, by key.
SETTINGS: Mapping[str, Setting] = {
    setting.key: setting for setting in (*_DECLARED, *OTHER_SETTINGS) if not setting.computed
}


def _split[T](values: Mapping[str, T]) -> tuple[dict[str, T], dict[str, dict[str, T]]]:
    """Return the values whose keys have no dot, and the others grouped by the part before the first dot."""
    blocks: dict[str, dict[str, T]] = {}
    for key, value in values.items():
        name, dot, rest = key.partition(".")
        if dot:
            blocks.setdefault(name, {})[rest] = value
    return {key: value for key, value in values.items() if "." not in key}, blocks


def _nest_values(values: Mapping[str, object]) -> dict[str, object]:
    plain, blocks = _split(values)
    return plain | {name: _nest_values(inner) for name, inner in blocks.items()}


def _nest_kinds(kinds: Mapping[str, ValueKind]) -> BlockKind:
    plain, blocks = _split(kinds)
    return BlockKind(plain | {name: _nest_kinds(inner) for name, inner in blocks.items()})


#: Keys of older versions.
DEPRECATED: dict[str, ValueKind] = {old: SETTINGS[new].type.kind for old, new in OLD_KEYS.items()} | {
    "raft_boltdb": BlockKind({"NoFreelistSync": BOOL}, whole=True),
    "tls_prefer_server_cipher_suites": BOOL,
}

_KINDS = {key: setting.type.kind for key, setting in SETTINGS.items()} | DEPRECATED
CONFIGURATION = replace(_nest_kinds(_KINDS), aliases={"non_voting_server": "read_replica"})

#: In the format of a file: the defaults, those of C{-dev}, and the same for values that cannot be configured.
DEFAULTS, DEV, FIXED, FIXED_DEV = (
    _nest_values(
        {
            key: getattr(setting, name)
            for key, setting in SETTINGS.items()
            if setting.fixed is fixed and getattr(setting, name) is not None
        }
    )
    for fixed in (False, True)
    for name in ("default", "dev")
)


def keys(block: BlockKind = CONFIGURATION, prefix: str = "") -> Iterator[str]:
    """
    All keys of single blocks, dotted: C{ports.http}. Lists and maps of blocks are one key each, and so is a block
    that is replaced as a whole.
    """
    for name, kind in sorted(block.fields.items()):
        if isinstance(kind, BlockKind) and not kind.whole:
            yield from keys(kind, f"{prefix}{name}.")
        else:
            yield prefix + name
