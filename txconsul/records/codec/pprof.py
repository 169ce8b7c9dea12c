"""
Encodes profiles for C{go tool pprof}: values for each call stack.

Source: the format's declaration, C{profile.proto} of github.com/google/pprof.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from google.protobuf.message import Message

#: See L{txconsul.records.codec.protobuf}.
_MESSAGES = (
    "Profile: 1 sample_type ValueType*, 2 sample Sample*, 4 location Location*, 5 function Function*, "
    "6 string_table *, 9 time_nanos uint64, 10 duration_nanos uint64, 11 period_type ValueType, 12 period uint64, "
    "14 default_sample_type uint64\n"
    "ValueType: 1 type uint64, 2 unit uint64\n"
    "Sample: 1 location_id uint64*, 2 value uint64*\n"
    "Location: 1 id uint64, 4 line Line*\n"
    "Line: 1 function_id uint64, 2 line uint64\n"
    "Function: 1 id uint64, 2 name uint64, 3 system_name uint64, 4 filename uint64, 5 start_line uint64"
)


@cache
def profile_message() -> type[Message]:
    """The class of the message C{Profile}."""
    from txconsul.records.codec.protobuf import declare_messages  # an idle client agent does without protobuf

    return declare_messages("perftools.profiles", _MESSAGES)["Profile"]


class Frame(NamedTuple):
    """
    A position in a program.

    @ivar line: the executed line; C{first_line} is the function's.
    """

    function: str
    file: str = ""
    line: int = 0
    first_line: int = 0


class Measure(NamedTuple):
    """The meaning of a value, such as C{("cpu", "nanoseconds")}."""

    type: str
    unit: str


Stack = tuple[Frame, ...]
Samples = Mapping[Stack, Sequence[int]]


class _Numbers(dict[Any, int]):
    """Assigns consecutive numbers to new keys."""

    def __init__(self, first: int) -> None:
        self._first = first

    def __missing__(self, key: object) -> int:
        number = self[key] = self._first + len(self)
        return number


def encode_profile(
    measures: Sequence[Measure],
    samples: Samples,
    *,
    began_ns: int = 0,
    duration_ns: int = 0,
    period: tuple[Measure, int] | None = None,
) -> bytes:
    """
    Encode a complete profile, gzipped.

    @param measures: the meaning of each sample's values; the last one is the default for display.
    @param samples: call stacks, the innermost frame first, with their values.
    @param began_ns: since 1970.
    @param period: the distance between two samples.
    """
    strings, functions, locations = _Numbers(0), _Numbers(1), _Numbers(1)
    strings[""]  # the first string must be empty

    def kind(measure: Measure) -> dict[str, int]:
        return {"type": strings[measure.type], "unit": strings[measure.unit]}

    fields: dict[str, object] = {
        "sample_type": [kind(measure) for measure in measures],
        "sample": [
            {"location_id": [locations[frame] for frame in stack], "value": values} for stack, values in samples.items()
        ],
        "time_nanos": began_ns,
        "duration_nanos": duration_ns,
        "default_sample_type": strings[measures[-1].type],
    }
    if period is not None:
        fields |= {"period_type": kind(period[0]), "period": period[1]}
    fields["location"] = [
        {"id": id, "line": [{"function_id": functions[frame._replace(line=0)], "line": frame.line}]}
        for frame, id in locations.items()
    ]
    fields["function"] = [
        {
            "id": id,
            "name": strings[function.function],
            "system_name": strings[function.function],
            "filename": strings[function.file],
            "start_line": function.first_line,
        }
        for function, id in functions.items()
    ]
    fields["string_table"] = list(strings)
    import gzip  # like protobuf, it is only loaded for the first profile

    return gzip.compress(profile_message()(**fields).SerializeToString(), mtime=0)


def profile_text(name: str, measures: Sequence[Measure], samples: Samples) -> str:
    """Format a profile as readable text, the largest values first."""
    return "\n".join(_lines(name, measures, samples)) + "\n"


def _lines(name: str, measures: Sequence[Measure], samples: Samples) -> Iterable[str]:
    total = sum(values[-1] for values in samples.values())
    yield f"{name} profile: total {total} {measures[-1].unit}"
    for stack, values in sorted(samples.items(), key=lambda sample: -sample[1][-1]):
        yield ""
        yield ", ".join(f"{value} {measure.type}" for value, measure in zip(values, measures, strict=True))
        for frame in stack:
            yield f"    {frame.function}  {frame.file}:{frame.line}" if frame.file else f"    {frame.function}"
