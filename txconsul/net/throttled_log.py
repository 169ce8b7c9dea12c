"""Log problems with other agents and clients with a rate limit, so that they cannot fill the log."""

from __future__ import annotations

from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

#: Seconds between two messages with the same subject.
INTERVAL = 60.0
#: Maximum number of subjects. When it is reached, new subjects are not logged until old ones expire.
SUBJECTS_MAX = 1024


class ThrottledLog:
    """Logs warnings, at most one for each subject in L{INTERVAL} seconds."""

    def __init__(self, clock: IReactorTime, namespace: str = "txconsul.rpc") -> None:
        self._log = Logger(namespace)
        self._clock = clock
        self._logged: dict[object, float] = {}

    def warn(self, subject: object, text: str, **values: object) -> bool:
        """
        Log a warning.

        @param subject: messages with the same subject share the limit.
        @return: whether the message was logged.
        """
        now = self._clock.seconds()
        logged = self._logged
        while logged:
            oldest = next(iter(logged))
            if logged[oldest] + INTERVAL > now:
                break
            del logged[oldest]
        if subject in logged or len(logged) >= SUBJECTS_MAX:
            return False
        logged[subject] = now
        self._log.warn(text, **values)
        return True
