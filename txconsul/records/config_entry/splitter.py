"""
C{service-splitter} entries: split the requests for a service.

Source: Consul's documentation of service splitters; Consul's type ServiceSplitterConfigEntry.
"""

from __future__ import annotations

import struct
from math import floor, inf, isfinite
from typing import Annotated, ClassVar

from msgspec.structs import force_setattr, replace

from txconsul.errors import InvalidRequest
from txconsul.language.go.quote import quote
from txconsul.records.base import OMIT_JSON, Record
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.headers import HTTPHeaderModifiers


class ServiceSplit(Record, frozen=True):
    """
    A share of the requests and its destination: a service, by default this one, or a subset of it.

    @ivar weight: percent, with the precision of Consul's 32-bit numbers: the shortest decimal number for the same 32
        bits.
    """

    namespace: Annotated[str, OMIT_JSON] = ""
    partition: Annotated[str, OMIT_JSON] = ""
    request_headers: Annotated[HTTPHeaderModifiers | None, OMIT_JSON] = None
    response_headers: Annotated[HTTPHeaderModifiers | None, OMIT_JSON] = None
    service: Annotated[str, OMIT_JSON] = ""
    service_subset: Annotated[str, OMIT_JSON] = ""
    weight: float = 0.0

    def __post_init__(self) -> None:
        """Round to 32 bits, so that followers, which may receive 32 bits, have the same value as the leader."""
        force_setattr(self, "weight", _round_to_float32(self.weight))


_FLOAT = struct.Struct("<f")
#: This many digits distinguish all 32-bit numbers.
_DIGITS_MAX = 9


def _round_to_float32(value: float) -> float:
    """Return the shortest decimal number that is the same 32-bit float; infinity if the value is too large."""
    try:
        bits = _FLOAT.pack(value)
    except OverflowError:
        return inf if value > 0 else -inf
    exact: float = _FLOAT.unpack(bits)[0]
    for digits in range(1, _DIGITS_MAX):
        rounded = float(f"{exact:.{digits}g}")
        if abs(rounded) < _SINGLE_END and _FLOAT.pack(rounded) == bits:
            return rounded
    return float(f"{exact:.{_DIGITS_MAX}g}")


#: Larger numbers round to infinity.
_SINGLE_END = 3.4028235e38


class ServiceSplitterConfigEntry(ConfigEntry, frozen=True):
    """The split of requests for a service with an HTTP protocol."""

    KIND: ClassVar[str] = "service-splitter"
    READ: ClassVar[str] = "service"
    WRITE: ClassVar[str] = "service"

    kind: str = ""
    name: str = ""
    splits: tuple[ServiceSplit, ...] | None = None

    @property
    def related_services(self) -> tuple[str, ...]:
        """The other services with a share."""
        return tuple(
            dict.fromkeys([split.service for split in self.splits or () if split.service not in ("", self.name)])
        )

    def normalize(self) -> ServiceSplitterConfigEntry:
        """Return the entry as it is stored: weights rounded to hundredths of a percent."""
        splits = self.splits and tuple(
            [replace(split, weight=_scale_weight(split.weight) / 100) for split in self.splits]
        )
        return replace(self, kind=self.KIND, splits=splits)

    def validate(self) -> None:
        """@raise InvalidRequest: the entry is invalid; only the first problem is reported."""
        if not self.name:
            raise InvalidRequest("Name is required")
        if not self.splits:
            raise InvalidRequest("no splits configured")
        super().validate()
        seen = set()
        for split in self.splits:
            destination = (split.service or self.name, split.service_subset, split.namespace, split.partition)
            # Consul compares pointers to the headers, which are always different
            if split.request_headers is None and split.response_headers is None:
                if destination in seen:
                    service, subset, namespace, partition = map(quote, destination)
                    raise InvalidRequest(
                        f"split destination occurs more than once: service={service}, subset={subset},"
                        f" namespace={namespace}, partition={partition}"
                    )
                seen.add(destination)
        total = sum(_scale_weight(split.weight) for split in self.splits)
        if total != 100 * 100:
            raise InvalidRequest(
                f"the sum of all split weights must be 100, not {_FLOAT.unpack(_FLOAT.pack(total / 100))[0]:f}"
            )


#: Larger values count as this one; no weight is that large.
_SCALED_MAX = 2**62


def _scale_weight(weight: float) -> int:
    """Hundredths of a percent, with halves rounded away from zero."""
    if not isfinite(weight) or abs(weight) * 100 > _SCALED_MAX:
        return -_SCALED_MAX
    hundredths = _round_to_float32(weight * 100)
    return floor(abs(hundredths) + 0.5) * (1 if hundredths >= 0 else -1)


def combine_weights(outer: float, inner: float) -> float:
    """Combine the weights of two nested splits, in percent, with Consul's rounding."""
    return _round_to_float32(_scale_weight(_round_to_float32(_round_to_float32(outer * inner) / 100)) / 100)
