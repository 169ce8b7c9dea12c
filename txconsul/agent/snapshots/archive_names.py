"""The names of scheduled snapshots."""

from __future__ import annotations

import calendar
import re
import time
from collections.abc import Mapping

_VERIFIED = ".snap"
#: The ending of a file until it has passed its trial restore.
UNVERIFIED = ".unproven"
_TIME = "%Y%m%dT%H%M%SZ"


class ArchiveNames:
    """
    The names of one datacenter's archives: C{consul-dc1-20260131T120000Z.snap}.

    Consul Enterprise's own are C{consul-NUMBER.snap}. They and all other files are never touched.
    """

    def __init__(self, datacenter: str) -> None:
        self._datacenter = datacenter
        self._pattern = re.compile(rf"consul-{re.escape(datacenter)}-(\d{{8}}T\d{{6}}Z)(\.\w+)")

    def name(self, taken: int, ending: str = _VERIFIED) -> str:
        """Return the file name for a snapshot. @param taken: its time, in seconds since 1970."""
        return f"consul-{self._datacenter}-{time.strftime(_TIME, time.gmtime(taken))}{ending}"

    def times(self, names: Mapping[str, int], ending: str = _VERIFIED) -> dict[int, str]:
        """Return the archive names that have this ending, keyed by the time in the name, the oldest first."""
        by_time = {}
        for name in sorted(names):
            match = self._pattern.fullmatch(name)
            if match and match[2] == ending:
                try:
                    by_time[calendar.timegm(time.strptime(match[1], _TIME))] = name
                except ValueError:
                    continue  # the 31st of February
        return by_time
