"""Gives each finding a start time that does not move to a later one while the finding lasts."""

from __future__ import annotations

from typing import NamedTuple

from msgspec.structs import replace

from txconsul.features.doctor.rules.grouping import OUTAGES
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time, unpack_time
from txconsul.records.operator.doctor import Diagnosis, Finding

#: A finding has ended if diagnoses have lacked it for so many seconds. One diagnosis may have another token.
ABSENT_SECONDS = 5.0
#: After so many seconds without a diagnosis, a finding may have ended and begun again.
UNSEEN_SECONDS = 600.0
#: A finding's own time may be so many seconds after its real start, since gossip first only suspects a member.
DETECTION_SECONDS = 90.0


class _Seen(NamedTuple):
    """
    The start that a finding was given, and when it was last seen.

    @ivar since: in nanoseconds since 1970.
    @ivar last: by the reactor's clock.
    @ivar own: the finding's own time, if it has had one.
    @ivar was_absent: whether a later diagnosis has lacked it.
    """

    since: int
    began_earlier: bool
    last: float
    own: int | None
    was_absent: bool = False


def _key(finding: Finding) -> tuple[str, ...]:
    """Return what identifies a finding. An outage stays the same while the doctor learns more about it."""
    if finding.problem in OUTAGES:
        return (finding.subject,)
    return finding.problem, finding.title, finding.subject


class StartTimes:
    """Remembers the earliest start that this agent has given for each of the present findings."""

    def __init__(self) -> None:
        """Begin with no remembered findings."""
        self._seen: dict[tuple[str, ...], _Seen] = {}

    def add_to(self, diagnosis: Diagnosis, now: float) -> Diagnosis:
        """
        Return the diagnosis with the earliest known start of each finding: its own time, or the time at which this
        agent first saw it.

        @param now: the present time, by the reactor's clock.
        """
        previously_seen, diagnosis_time = self._seen, unpack_time(diagnosis.time)
        self._seen = {
            key: seen._replace(was_absent=True)
            for key, seen in previously_seen.items()
            if now - seen.last < ABSENT_SECONDS
        }

        def has_lasted(seen: _Seen, own: int | None) -> bool:
            """Return whether it is the same finding, and not one that has begun again since it was last seen."""
            if own is None:
                return now - seen.last < (ABSENT_SECONDS if seen.was_absent else UNSEEN_SECONDS)
            began = now - (diagnosis_time - own) / SECOND
            return own == seen.own or began <= seen.last + (DETECTION_SECONDS if seen.own is None else 0)

        def with_time(finding: Finding) -> Finding:
            key, own = _key(finding), unpack_time(finding.since) if finding.since else None
            start = (diagnosis_time // SECOND * SECOND, True) if own is None else (own, False)
            if (seen := previously_seen.get(key)) and has_lasted(seen, own):
                start = min(start, (seen.since, seen.began_earlier))
                own = seen.own if own is None else own
            self._seen[key] = _Seen(*start, now, own)
            return replace(finding, since=pack_time(start[0]), began_earlier=start[1])

        return replace(diagnosis, findings=tuple([with_time(finding) for finding in diagnosis.findings]))
