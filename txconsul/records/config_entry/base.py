"""
The base of all kinds of config entries.

Source: Consul's documentation of configuration entries; Consul's types C{*ConfigEntry}.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Annotated, ClassVar

from msgspec.structs import replace

from txconsul.basics.steps import Steps
from txconsul.errors import InvalidRequest, several
from txconsul.language.go.quote import quote
from txconsul.records.base import OMIT_JSON, UINT, Record, Uint
from txconsul.records.config_entry.envoy.limits import lower_limits

#: The protocols of services whose requests a proxy can route and filter.
HTTP_LIKE = frozenset({"http", "http2", "grpc"})
_META_PAIRS_MAX = 64
_META_KEY_BYTES_MAX = 128
_META_VALUE_BYTES_MAX = 512


class ConfigEntry(Record, frozen=True):
    """
    A config entry, identified by its kind and name.

    @cvar KIND: the name of its kind.
    @cvar READ: the ACL rule for reading it: C{service}, C{intention}, C{mesh}, C{operator}, or empty for none.
    @cvar WRITE: the one for writing it.
    @cvar IS_NEWER: Consul 1.21 lacks the kind, so it is accepted only while all servers know it.
    @ivar hash: of all fields that a user can set, for comparisons.
    """

    KIND: ClassVar[str] = ""
    READ: ClassVar[str] = "mesh"
    WRITE: ClassVar[str] = "mesh"
    IS_NEWER: ClassVar[bool] = False

    create_index: Uint = 0
    hash: Annotated[int, OMIT_JSON, UINT] = 0
    meta: Annotated[dict[str, str] | None, OMIT_JSON] = None
    modify_index: Uint = 0

    @property
    def entry_name(self) -> str:
        """The entry's name. Some kinds have only one entry, with a fixed name."""
        return getattr(self, "name", "")

    @property
    def related_services(self) -> tuple[str, ...]:
        """The services to which it routes requests. Related entries are validated together."""
        return ()

    def newer_values(self) -> Iterator[str]:
        """Describe its values that Consul 1.21 does not know, in fields that it has. See C{NEWER} for other fields."""
        return iter(())

    def normalize[E: ConfigEntry](self: E) -> E:
        """
        Return the entry as it is stored: in a uniform format, with defaults.

        @raise InvalidRequest: this is not possible.
        """
        return lower_limits(replace(self, kind=self.KIND))

    def inherit_from[E: ConfigEntry](self: E, previous: E) -> E:
        """
        Return the entry as it replaces another one with its kind and name.

        @raise InvalidRequest: the change is not allowed.
        """
        return self

    def validate(self) -> None:
        """
        Check the normalized entry on its own, without other entries. Here, this is the metadata.

        @raise InvalidRequest: it is invalid; the text is Consul's.
        """
        refuse(check_meta(self.meta))

    def validate_in_steps(self) -> Steps[None]:
        """Validate the entry in steps, for kinds whose entries may be large."""
        self.validate()
        yield


def as_kind[E: ConfigEntry](entry: ConfigEntry | None, kind: type[E]) -> E | None:
    """Return the entry if it is of this kind, else None."""
    return entry if isinstance(entry, kind) else None


def refuse(problems: list[str]) -> None:
    """@raise InvalidRequest: there are problems; the message has all of them."""
    if problems:
        raise InvalidRequest(several(problems))


def refuse_if(*rules: tuple[object, str]) -> None:
    """
    Raise an error for the first of these conditions that is true.

    @param rules: for each one, a condition that must not be true, and the text of the problem.
    @raise InvalidRequest: with the first problem.
    """
    for is_wrong, problem in rules:
        if is_wrong:
            raise InvalidRequest(problem)


def check_meta(meta: Mapping[str, str] | None) -> list[str]:
    """Return the problems of an entry's metadata."""
    problems = []
    if meta and len(meta) > _META_PAIRS_MAX:
        problems.append(f"Meta exceeds maximum element count {_META_PAIRS_MAX}")
    for key, value in (meta or {}).items():
        if len(key.encode("utf-8", "surrogateescape")) > _META_KEY_BYTES_MAX:
            problems.append(f"Meta key {quote(key)} exceeds maximum length {_META_KEY_BYTES_MAX}")
        if len(value.encode("utf-8", "surrogateescape")) > _META_VALUE_BYTES_MAX:
            problems.append(f"Meta value for key {quote(key)} exceeds maximum length {_META_VALUE_BYTES_MAX}")
    return problems
