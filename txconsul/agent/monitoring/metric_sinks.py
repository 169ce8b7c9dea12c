"""The destinations of an agent's metrics. Each is a plugin; one that is slow or fails does not affect the others."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from functools import partial

from twisted.internet.defer import CancelledError, Deferred
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.configuration.sections.agent import TelemetrySection
from txconsul.configuration.sections.transports import hide_secrets, parse_choice
from txconsul.errors import TxconsulError, Unavailable, error_text
from txconsul.interfaces import IMetricExporter, IMetricExporterFactory, INetwork
from txconsul.language.go.quote import quote
from txconsul.metrics.jobs import Job
from txconsul.metrics.metrics import Reported
from txconsul.providers.plugin_calls import PluginCaller, PluginTimedOut, start_call
from txconsul.system.process.plugin_loading import METRIC_EXPORTERS

#: The longest time in seconds that the start waits for a sink. It is longer than Twisted waits for a connection.
CONNECT_SECONDS_MAX = 45.0
_STILL_SENDING = "the interval before is still being sent"

_log = Logger("txconsul.agent")


class MetricSink:
    """One destination of metrics. After a failure, it is tried again with the next interval."""

    def __init__(
        self, factory: IMetricExporterFactory, options: Mapping[str, str], network: INetwork, description: str
    ) -> None:
        """@param description: names it in the log. It has no options of plugins, which may be secret."""
        hide = partial(hide_secrets, options=options)
        self._caller = PluginCaller(f"the metric sink {quote(factory.name)}", factory, hide=hide, log=None)
        self._options = options
        self._network = network
        self._description = description
        self._exporter: IMetricExporter | None = None
        self.job = Job("metric_sink", network.clock.seconds, description)
        self._error = ""
        self._running: Deferred[object] | None = None

    def load(self) -> IMetricExporter:
        """
        Return the exporter. The first call creates it.

        @raise ValueError: the options are invalid.
        @raise TxconsulError: the plugin is broken.
        """
        if self._exporter is None:
            exporter = self._caller.configure("exporter", dict(self._options), self._network)
            self._exporter = self._caller.verify(IMetricExporter, exporter)
        return self._exporter

    def connect(self) -> Deferred[object]:
        """@return: a Deferred that fails with L{Unavailable} if the address is wrong or cannot be reached."""
        wait = partial(self._caller.wait, self._network.clock, CONNECT_SECONDS_MAX)
        connecting = self._running = start_call(lambda: wait(self.load(), "connect"))
        return connecting.addBoth(self._on_connect_ended)

    def _on_connect_ended(self, outcome: object) -> None:
        self._running = None
        if isinstance(outcome, Failure) and not outcome.check(CancelledError):
            error = f"no response within {CONNECT_SECONDS_MAX:g} s" if outcome.check(PluginTimedOut) else outcome.value
            raise Unavailable(
                f"cannot send metrics: {self._description} error={error}"
                " (the agent starts without it if telemetry.retry_failed_connection is true)"
            )

    def send(self, reported: tuple[Reported, ...]) -> None:
        """Send the metrics of an interval. If the one before is still being sent, drop this one."""
        if self._running is not None:
            self.job.failed(_STILL_SENDING)
            if not self._error:
                self._log_error(_STILL_SENDING)
            return
        self.job.started()
        sending = self._running = start_call(lambda: self._caller.start(self.load(), "send", reported))
        sending.addCallbacks(self._log_recovery, self._log_failure)

    def _log_recovery(self, _: object) -> None:
        self._running = None
        self.job.succeeded()
        if self._error:
            self._error = ""
            _log.info("metrics are sent again: {sink}", sink=self._description)

    def _log_failure(self, failure: Failure) -> None:
        self._running = None
        if not failure.check(CancelledError):
            self.job.failed(error_text(failure))
            self._log_error(error_text(failure))

    def _log_error(self, error: str) -> None:
        """Log an error, but not again the same one every ten seconds."""
        if error != self._error:
            self._error = error
            _log.warn("cannot send metrics: {sink} error={error}", sink=self._description, error=error)

    def close(self) -> None:
        """Cancel a pending call, and close the connection."""
        try:
            if self._running is not None:
                self._caller.call(self._running, "cancel")
            if self._exporter is not None:
                self._caller.call(self._exporter, "close")
        except TxconsulError as error:
            _log.warn("cannot close a metric sink: {sink} error={error}", sink=self._description, error=error)


def sinks_for(settings: TelemetrySection, network: INetwork, plugins: Iterable[object] = ()) -> list[MetricSink]:
    """
    Create all sinks of the configuration. They open nothing yet.

    @param plugins: those that the program gave to the agent.
    @raise ValueError: an entry of C{telemetry.sinks} cannot be used. A wrong address in Consul's own settings is only
        logged later, as in Consul.
    """
    exporters = METRIC_EXPORTERS.including(plugins)
    sinks = [
        MetricSink(exporters.get(name), options, network, f"sink={name} address={options['address']}")
        for name, options in _consul_sinks(settings)
    ]
    for number, entry in enumerate(settings.sinks, 1):
        place = f"telemetry.sinks, entry {number}"
        options: dict[str, str] = {}
        try:
            name, options = parse_choice(entry, "metric sink")
            place += f" ({name})"
            sink = MetricSink(exporters.get(name), options, network, f"sink={name} entry={number}")
            sink.load()
        except (ValueError, TxconsulError) as error:
            raise ValueError(f"{place}: {hide_secrets(str(error), options)}") from None
        sinks.append(sink)
    return sinks


def _consul_sinks(settings: TelemetrySection) -> Iterator[tuple[str, dict[str, str]]]:
    """Yield the plugin name and options of each sink that Consul's own telemetry settings configure."""
    if settings.statsite_address:
        yield "statsite", {"address": settings.statsite_address}
    if settings.statsd_address:
        yield "statsd", {"address": settings.statsd_address}
    if settings.dogstatsd_addr:
        yield "dogstatsd", {"address": settings.dogstatsd_addr, "tags": ",".join(settings.dogstatsd_tags)}
