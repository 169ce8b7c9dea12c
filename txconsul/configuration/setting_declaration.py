"""
How a setting is declared: once, at the field that has its value.

A field of L{AgentConfiguration}, or of one of its sections, says what the setting does, its name in C{/v1/agent/self},
and what else differs from the usual::

    class Limits(Section, frozen=True, kw_only=True):
        rpc_max_burst: int = setting("Calls at once above C{rpc_rate}.", "RPCMaxBurst", default=1000, reload=True)

The file format, defaults, flags, C{/v1/agent/self} and the table in docs/configuration.md are made from that.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from functools import partial
from typing import Annotated, Any, NamedTuple, NoReturn, TypedDict, Unpack, get_args, get_origin

import msgspec

from txconsul.configuration.merged_values import MergedValues
from txconsul.configuration.value_types import (
    BOOL,
    DURATION,
    FLOAT,
    INT,
    OPAQUE,
    OPAQUES,
    STRING,
    STRING_MAP,
    STRINGS,
    UINT,
    UINT64,
    Map,
    ValueKind,
)


class Type(NamedTuple):
    """
    How a setting is written in a file, and how its value is read from there.

    @ivar durations: the strings in a map are durations; the values are seconds.
    """

    kind: ValueKind
    read: Callable[[MergedValues, str], object] = MergedValues.get
    durations: bool = False


def _duration_by_last_name(values: MergedValues, key: str) -> float:
    return values.duration(key, key.rpartition(".")[2])


#: -1 where nothing listens.
Port = Annotated[int, Type(INT, MergedValues.port)]
Size = Annotated[int, Type(UINT64, MergedValues.number)]
Unsigned = Annotated[int, Type(UINT, MergedValues.number)]
#: Per second; infinite where there is no limit.
Rate = Annotated[float, Type(FLOAT, MergedValues.rate)]
Networks = Annotated[tuple[str, ...], Type(STRINGS, MergedValues.networks)]
CommaSeparated = Annotated[tuple[str, ...], Type(STRING)]
SecondsByName = Annotated[Mapping[str, float], Type(STRING_MAP, durations=True)]
#: A negative duration means the same as 0.
TimeoutSeconds = Annotated[float, Type(DURATION, lambda values, key: max(values.duration(key), 0.0))]
SecondOrMore = Annotated[float, Type(DURATION, partial(MergedValues.duration, low="1s"))]
SixHoursOrMore = Annotated[float, Type(DURATION, partial(MergedValues.duration, low="6h"))]
#: Consul's errors name some durations without their section.
ShortlyNamedSeconds = Annotated[float, Type(DURATION, _duration_by_last_name)]

#: What plain annotations stand for. Others are computed from a string.
_TYPES: Mapping[object, Type] = {
    bool: Type(BOOL, MergedValues.flag),
    int: Type(INT, MergedValues.number),
    float: Type(DURATION, MergedValues.duration),
    str: Type(STRING, MergedValues.string),
    tuple[str, ...]: Type(STRINGS, MergedValues.strings),
    tuple[Mapping[str, object], ...]: Type(OPAQUES, MergedValues.strings),
    Mapping[str, str]: Type(STRING_MAP, MergedValues.mapping),
    Mapping[str, bool]: Type(Map(BOOL), MergedValues.mapping),
    Mapping[str, Any]: Type(OPAQUE, MergedValues.mapping),
}


def _type_of(annotation: object) -> Type:
    return get_args(annotation)[1] if get_origin(annotation) is Annotated else _TYPES.get(annotation, Type(STRING))


class Setting(msgspec.Struct, frozen=True):
    """
    One setting.

    @ivar help: what it does, for the documentation and the list of flags. Without it, the setting has no effect.
    @ivar debug: its name in DebugConfig of C{/v1/agent/self}, with dots where Consul nests it.
    @ivar default: as a file would have it; C{dev}: the one of development mode.
    @ivar key: where a file has it, with dots. By default, the field's name after the section's prefix.
    @ivar computed: it follows from other settings. Files do not have it, so it has no key.
    @ivar otherwise: describes a default that depends on other settings.
    @ivar fixed: files and flags cannot change it.
    @ivar neutral: for a setting without effect, the value that matches the actual behaviour. It causes no warning.
    @ivar flag: the flag that sets it.
    @ivar reload: a reload changes it.
    @ivar path: the attribute of L{AgentConfiguration}, with a dot after the section. Empty if there is none.
    """

    help: str = ""
    debug: str = ""
    default: object = None
    key: str = ""
    computed: bool = False
    type: Type = Type(STRING)
    dev: object = None
    otherwise: str = ""
    fixed: bool = False
    neutral: object = None
    flag: str = ""
    reload: bool = False
    path: str = ""

    def __call__(self) -> NoReturn:
        """msgspec calls this for a field that was not given."""
        raise TypeError(f"missing value: {self.debug or self.help}")


class SettingGroup(msgspec.Struct, frozen=True):
    """
    Where the settings of a section are.

    @ivar prefix: the prefix of their keys.
    @ivar debug: the prefix of their names in C{/v1/agent/self}.
    @ivar defaults: by field, those that differ from the section's.
    @ivar reload: a reload changes all of them.
    @ivar unused: fields without effect here.
    """

    prefix: str = ""
    debug: str = ""
    reload: bool = False
    defaults: Mapping[str, object] = {}
    unused: Collection[str] = ()

    def __call__(self) -> NoReturn:
        """msgspec calls this for a field that was not given."""
        raise TypeError(f"missing section: {self.prefix}")


class Section(msgspec.Struct, frozen=True, kw_only=True):
    """A group of settings."""

    @staticmethod
    def derive_fields(values: MergedValues) -> dict[str, object]:
        """Validate the section, and return the fields that are computed instead of read from their keys."""
        return {}


class _Options(TypedDict, total=False):
    key: str
    dev: object
    otherwise: str
    fixed: bool
    neutral: object
    flag: str
    reload: bool


def setting(help: str, debug: str = "", default: object = None, **options: Unpack[_Options]) -> Any:
    """Declare the setting of a field; see L{Setting}."""
    return msgspec.field(default_factory=Setting(help, debug, default, **options))


def computed_field(debug: str) -> Any:
    """Declare a field that files do not have: its value follows from others."""
    return msgspec.field(default_factory=Setting(debug=debug, computed=True))


def section(prefix: str = "", debug: str = "", **options: Any) -> Any:
    """Declare a field with a section; see L{SettingGroup}."""
    return msgspec.field(default_factory=SettingGroup(prefix, debug, **options))


def iter_settings(owner: type[msgspec.Struct], group: SettingGroup | None = None, path: str = "") -> Iterator[Setting]:
    """All settings of a section and of the sections in it, with their keys and paths."""
    group = group or SettingGroup()
    for field in msgspec.structs.fields(owner):
        declaration = field.default_factory
        if isinstance(declaration, SettingGroup):
            yield from iter_settings(field.type, declaration, f"{path}{field.name}.")
        elif isinstance(declaration, Setting):
            yield msgspec.structs.replace(
                declaration,
                help="" if field.name in group.unused else declaration.help,
                debug=declaration.debug and group.debug + declaration.debug,
                key="" if declaration.computed else declaration.key or group.prefix + field.name,
                type=_type_of(field.type),
                default=group.defaults.get(field.name, declaration.default),
                reload=declaration.reload or group.reload,
                path=path + field.name,
            )


def sections_of(owner: type[msgspec.Struct]) -> Iterator[tuple[str, type[Section]]]:
    """The fields that are sections."""
    for field in msgspec.structs.fields(owner):
        if isinstance(field.default_factory, SettingGroup):
            yield field.name, field.type
