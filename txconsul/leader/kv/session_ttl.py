"""
Destroys sessions that were not renewed within their TTL.

Only the leader has the timers. A new leader restarts the timers of all sessions, so that a change of leaders never ends
a session early. A session lives for twice its TTL, because Consul promises "at least" the TTL.

Source: Consul's documentation of sessions.
"""

from __future__ import annotations

import heapq

from twisted.application.service import Service
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.api.methods.kv import sessions
from txconsul.basics.backoff import Backoff
from txconsul.door.method_registry import call_method
from txconsul.door.server_context import INTERRUPTIONS, CurrentTerm
from txconsul.errors import LeadershipLost, NoSpaceAtOthers
from txconsul.language.duration import SECOND, BadDuration, parse_duration
from txconsul.metrics.jobs import Job
from txconsul.metrics.metrics import Metrics
from txconsul.records.kv.sessions import Session, SessionRequest
from txconsul.records.query import ITSELF
from txconsul.state.db import watches
from txconsul.state.store import Store
from txconsul.system.scheduling.alarm import Alarm

#: How many TTLs a session lives without being renewed.
TTL_MULTIPLIER = 2
#: Seconds before an expired session that could not be destroyed is tried again.
RETRY = Backoff(10.0, 80.0)
#: The same, during a transfer of the leadership or a restore.
INTERRUPTED_SECONDS = 1.0


class SessionTTL(Service):
    """
    The leader's session timers; see L{txconsul.door.leader_context.SessionTimers}.

    The deadlines are in a heap. Outdated ones stay there until they are due, so a renewal costs the same for any number
    of sessions.
    """

    name = "session TTL"
    _log = Logger("txconsul.leader")

    def __init__(
        self, store: Store, term: CurrentTerm, datacenter: str, clock: IReactorTime, metrics: Metrics | None = None
    ) -> None:
        self._took = (metrics or Metrics()).sample("session_ttl.invalidate")
        self._store = store
        self._term = term
        self._datacenter = datacenter
        self._clock = clock
        self._deadlines: dict[str, float] = {}
        self._heap: list[tuple[float, str]] = []
        #: For sessions that could not be destroyed, the pause after the next failure.
        self._failures: dict[str, int] = {}
        self._expiring: set[str] = set()
        self._expected: dict[str, watches.Wait] = {}
        self._alarm = Alarm(clock, self._expire_due)
        self._job = Job("session_expiry", clock.seconds)
        self.jobs = [self._job]

    @property
    def active(self) -> int:
        """The number of sessions with a timer."""
        return len(self._deadlines)

    def startService(self) -> None:
        """Leadership was gained: restart all timers."""
        super().startService()
        _, sessions = self._store.sessions.list()
        for session in sessions:
            self.renew(session)

    def stopService(self) -> None:
        """Leadership was lost: the next leader has the timers."""
        self._deadlines.clear()
        self._heap.clear()
        self._failures.clear()
        self._expiring.clear()
        while self._expected:
            self._store.watches.cancel(self._expected.popitem()[1])
        self._alarm.cancel()
        super().stopService()

    def renew(self, session: Session) -> None:
        """Restart a session's timer."""
        ttl = _ttl_seconds(session.ttl)
        if self.running and ttl > 0:
            self._end_attempts(session.id)
            self._set_deadline(session.id, self._clock.seconds() + ttl * TTL_MULTIPLIER)

    def expect(self, session: Session) -> None:
        """Start the timer of a proposed session if it is created later."""

        def created() -> None:
            del self._expected[session.id]
            self.renew(session)

        if self.running:
            self._expected[session.id] = self._store.watches.wait([watches.session(session.id)], created)

    def is_expiring(self, session_id: str) -> bool:
        """Return whether the end of a session is proposed, and may still be committed."""
        return session_id in self._expiring

    def forget(self, session_id: str) -> None:
        """The session was destroyed."""
        self._deadlines.pop(session_id, None)
        self._end_attempts(session_id)

    def _end_attempts(self, session_id: str) -> None:
        """A session need not be destroyed any more."""
        self._expiring.discard(session_id)
        if self._failures.pop(session_id, None) is not None and not self._failures:
            self._job.idle()

    def _set_deadline(self, session_id: str, deadline: float) -> None:
        self._deadlines[session_id] = deadline
        if len(self._heap) > 64 and len(self._heap) > 4 * len(self._deadlines):
            self._heap = [(until, session) for session, until in self._deadlines.items()]
            heapq.heapify(self._heap)
        else:
            heapq.heappush(self._heap, (deadline, session_id))
        self._alarm.set(self._heap[0][0])

    def _expire_due(self) -> None:
        now = self._clock.seconds()
        while self._heap and self._heap[0][0] <= now:
            deadline, session_id = heapq.heappop(self._heap)
            if self._deadlines.get(session_id) == deadline:
                del self._deadlines[session_id]
                self._expire(session_id)
        self._alarm.set(self._heap[0][0] if self._heap else None)

    def _expire(self, session_id: str) -> None:
        if self._store.sessions.get(session_id)[1] is None:
            self._end_attempts(session_id)  # it was destroyed because its node or a check is gone
            return
        request = SessionRequest(datacenter=self._datacenter, op="destroy", session=Session(id=session_id))
        started = self._clock.seconds()

        def record_expiry(_: object) -> None:
            self._took.add((self._clock.seconds() - started) * 1000)
            self._log.debug("Session TTL expired: session={id}", id=session_id)

        was_proposed = session_id in self._expiring
        self._expiring.add(session_id)
        done = self._job.track(call_method(self._term().call, sessions.apply, request, ITSELF))
        done.addCallbacks(record_expiry, self._retry, errbackArgs=(session_id, was_proposed))

    def _retry(self, reason: Failure, session_id: str, was_proposed: bool) -> None:
        if not self.running:
            return
        if not (was_proposed or reason.check(NoSpaceAtOthers, LeadershipLost)):  # the deletion is in no log
            self._expiring.discard(session_id)
        self._failures[session_id] = failures = self._failures.get(session_id, 0) + 1
        pause = INTERRUPTED_SECONDS
        if not reason.check(*INTERRUPTIONS):
            self._log.error("Cannot destroy expired session: session={id} error={why}", id=session_id, why=reason.value)
            pause = RETRY.pause(failures)
        self._set_deadline(session_id, self._clock.seconds() + pause)


def _ttl_seconds(ttl: str) -> float:
    """A session's TTL in seconds; 0 if it has none."""
    try:
        return parse_duration(ttl) / SECOND if ttl else 0.0
    except BadDuration:
        return 0.0
