"""Gives a start time to findings whose evidence has none."""

from __future__ import annotations

from typing import NamedTuple

from msgspec.structs import replace

from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time, unpack_time
from txconsul.records.operator.doctor import Diagnosis, Finding

#: A finding has ended if diagnoses have lacked it for so many seconds. One diagnosis may have another token.
ABSENT_SECONDS = 5.0
#: After so many seconds without a diagnosis, a finding may have ended and begun again.
UNSEEN_SECONDS = 600.0


class _Seen(NamedTuple):
    """
    When a finding was first and last seen.

    @ivar first: a time of day.
    @ivar last: by the reactor's clock.
    """

    first: bytes
    last: float


class StartTimes:
    """Remembers when this agent first saw each of the present findings."""

    def __init__(self) -> None:
        """Begin with no remembered findings."""
        self._seen: dict[tuple[str, ...], _Seen] = {}

    def add_to(self, diagnosis: Diagnosis, now: float) -> Diagnosis:
        """
        Return the diagnosis with a start time for each finding that lacks it: the time at which this agent first saw
        the finding.

        @param now: the present time, by the reactor's clock.
        """
        earlier = {key: seen for key, seen in self._seen.items() if now - seen.last < UNSEEN_SECONDS}
        self._seen = {key: seen for key, seen in earlier.items() if now - seen.last < ABSENT_SECONDS}
        time = pack_time(unpack_time(diagnosis.time) // SECOND * SECOND)

        def with_time(finding: Finding) -> Finding:
            if finding.since:
                return finding
            key = (finding.problem, finding.title, finding.subject)
            first = earlier[key].first if key in earlier else time
            self._seen[key] = _Seen(first, now)
            return replace(finding, since=first, began_earlier=True)

        return replace(diagnosis, findings=tuple([with_time(finding) for finding in diagnosis.findings]))
