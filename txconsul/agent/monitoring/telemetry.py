"""
The metrics of an agent: ten-second intervals, filter rules, and streams.

Source: Consul's documentation of C{/v1/agent/metrics}, C{/v1/agent/metrics/stream} and C{telemetry}.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Literal

import msgspec
from twisted.application.service import Service
from twisted.internet.interfaces import IDelayedCall, IReactorTime

from txconsul.agent.event_stream import EventStream
from txconsul.agent.monitoring.metric_sinks import MetricSink
from txconsul.configuration.sections.agent import TelemetrySection
from txconsul.errors import Unavailable
from txconsul.metrics.metrics import INTERVAL_SECONDS, Metrics
from txconsul.metrics.prefix_filter import PrefixRules
from txconsul.records.codec import json
from txconsul.system.scheduling.timers import cancel

#: Intervals that are stored for a slow client.
QUEUED_INTERVALS_MAX = 6
#: Maximum number of clients.
FOLLOWERS_MAX = 64


def rules_for(settings: TelemetrySection) -> PrefixRules:
    """Return the rules of C{telemetry.prefix_filter} and C{filter_default}."""
    return PrefixRules(settings.allowed_prefixes, settings.blocked_prefixes, settings.filter_default)


def metrics_for(settings: TelemetrySection, hostname: str, now: float, seconds: Callable[[], float] = float) -> Metrics:
    """
    Create the instruments of an agent with these settings.

    @param now: in seconds since 1970.
    @param seconds: reads the reactor's clock.
    """
    return Metrics(
        seconds=seconds,
        prefix=settings.metrics_prefix,
        hostname="" if settings.disable_hostname else hostname,
        rules=rules_for(settings),
        retention_seconds=settings.prometheus_retention_time,
        began=now - now % INTERVAL_SECONDS,
        keep_values=any((settings.statsd_address, settings.statsite_address, settings.dogstatsd_addr, settings.sinks)),
    )


def as_text(document: Mapping[str, Any]) -> str:
    """Format the metrics of an interval with one line each, as Consul prints them."""
    lines, document = [], msgspec.json.decode(json.encode(document))  # some numbers are encoded already
    for kind in ("Gauges", "Counters", "Samples"):
        for row in document[kind]:
            name = ".".join([row["Name"], *row["Labels"].values()])
            parts = [f"{key}: {row[key]:.3f}" for key in ("Min", "Mean", "Max", "Stddev", "Sum") if key in row]
            values = f"{row['Value']:.3f}" if kind == "Gauges" else " ".join([f"Count: {row['Count']}", *parts])
            lines.append(f"[{document['Timestamp']}][{kind[0]}] {name!r}: {values}\n")
    return "".join(lines)


class Telemetry(Service):
    """
    Ends an interval at each multiple of ten seconds of the wall clock, and sends it to all streams and sinks.

    @ivar metrics: the instruments.
    """

    def __init__(
        self,
        metrics: Metrics,
        clock: IReactorTime,
        now_utc: Callable[[], float],
        collector_callbacks: list[Callable[[Literal["start", "stop"], dict[str, int]], object]] | None = None,
        sinks: Sequence[MetricSink] = (),
    ) -> None:
        """
        @param now_utc: returns seconds since 1970.
        @param collector_callbacks: C{gc.callbacks} of this process, to measure its garbage collections; None for no
            measurement.
        @param sinks: get the metrics of each interval.
        """
        self._sinks = sinks
        self.jobs = [sink.job for sink in sinks]
        self.metrics = metrics
        self._listeners: list[Callable[[int], object]] = []
        self._clock = clock
        self._now_utc = now_utc
        self._collector_callbacks = [] if collector_callbacks is None else collector_callbacks
        self._next: IDelayedCall | None = None
        self._followers: list[EventStream] = []
        self._pauses = metrics.sample("runtime.gc_pause_ns")
        self._collecting_since: float | None = None
        #: Total duration of the garbage collections, in nanoseconds.
        self.collected_ns = 0

    def listen(self, listener: Callable[[int], object]) -> None:
        """Call a function just before each interval ends, with that time in seconds since 1970."""
        self._listeners.append(listener)

    def startService(self) -> None:
        """Start the intervals."""
        super().startService()
        self._collector_callbacks.append(self._collects)
        self._schedule(INTERVAL_SECONDS - self._now_utc() % INTERVAL_SECONDS)

    def stopService(self) -> None:
        """Stop the intervals, and end all streams."""
        super().stopService()
        if self._collects in self._collector_callbacks:
            self._collector_callbacks.remove(self._collects)
        cancel(self._next)
        for sink in self._sinks:
            sink.close()
        self.end()

    async def connect(self) -> None:
        """Open the connections to all sinks. @raise Unavailable: one cannot be reached."""
        for sink in self._sinks:
            await sink.connect()

    def _schedule(self, seconds: float) -> None:
        self._next = self._clock.callLater(seconds, self._end_interval)

    def _end_interval(self) -> None:
        now = self._now_utc()
        next_start = round(now / INTERVAL_SECONDS) * INTERVAL_SECONDS  # the two clocks may differ a little
        self._schedule(next_start + INTERVAL_SECONDS - now)  # first, in case an error occurs below
        if self._sinks:
            reported = tuple(self.metrics.statsd_metrics())
            for sink in self._sinks:
                sink.send(reported)
        for listener in self._listeners:
            listener(next_start)
        self.metrics.roll(next_start)
        if self._followers:
            text = (json.indent(json.encode(self.metrics.document())) + b"\n").decode()
            for follower in list(self._followers):
                follower.put(lambda: text)

    def _collects(self, phase: str, _: dict[str, int]) -> None:
        """Measure the pause of a garbage collection; a callback for C{gc.callbacks}."""
        now = self._clock.seconds()
        if phase == "start":
            self._collecting_since = now
        elif self._collecting_since is not None:
            duration_ns = (now - self._collecting_since) * 1e9
            self._pauses.add(duration_ns)
            self.collected_ns += int(duration_ns)

    def follow(self) -> EventStream:
        """
        Stream each interval from now on, when it has ended, as indented JSON.

        @raise Unavailable: there are too many clients.
        """
        if len(self._followers) >= FOLLOWERS_MAX:
            raise Unavailable(f"{FOLLOWERS_MAX} clients follow the metrics already")
        follower: EventStream = EventStream(QUEUED_INTERVALS_MAX, self._followers.remove)
        self._followers.append(follower)
        return follower

    def end(self) -> None:
        """The agent stops: end all streams."""
        for follower in list(self._followers):
            follower.end()
