"""Collecting and exporting metrics."""

from zope.interface import Attribute, Interface


class IMetricSink(Interface):
    """
    Collects metrics. Instruments are created once, when a component is assembled; in a hot path, an update costs one
    addition. Names are Consul's, without the prefix: C{raft.apply}. The same name with the same labels returns the same
    instrument.
    """

    def counter(name, **labels):
        """@return: a L{txconsul.metrics.instruments.Counter}, for single events."""

    def sample(name, **labels):
        """@return: a L{txconsul.metrics.instruments.Sample}, for sizes, and for durations in milliseconds."""

    def counters(name, *labels):
        """
        Create counters for labels whose values are not known in advance.

        @return: a L{txconsul.metrics.instruments.CounterFamily}, which takes the labels' values with each event.
        """

    def level(name, **labels):
        """@return: a L{txconsul.metrics.instruments.Level}, a gauge that code changes."""

    def counted(name, read, **labels):
        """
        Add a counter for events that are counted elsewhere. C{read()} returns their number since the process began.
        """

    def together(name, parts, **labels):
        """Add a sample that combines the samples C{parts}."""

    def gauges(read):
        """
        Add values that are read when they are needed.

        @param read: returns L{txconsul.metrics.metrics.Gauge}s. It is called every ten seconds and for each request for
            metrics, so it should be fast.
        """


class IMetricExporterFactory(Interface):
    """A type of destination for metrics. It is a Twisted plugin. An entry of C{telemetry.sinks} selects it."""

    name = Attribute("The first word of the entry.")

    def exporter(options, network):
        """
        Create an exporter. This is also called to validate a configuration, so it must not open anything.

        @param options: the entry's other words, C{key=value}, as a dict of strings.
        @param network: an L{INetwork}, with its clock.
        @return: an L{IMetricExporter}.
        @raise ValueError: an option is unknown or invalid; the text gives the reason.
        """


class IMetricExporter(Interface):
    """Sends an agent's metrics to one destination. It is called in the reactor's thread, and must not block."""

    def connect():
        """
        Verify that the destination can be reached. This is called at the start, and only if
        C{telemetry.retry_failed_connection} is false.

        @return: an awaitable. If it fails or takes over 45 seconds, the agent does not start.
        """

    def send(metrics):
        """
        Send the metrics of an interval of ten seconds. Connect first if necessary.

        @param metrics: a tuple of L{txconsul.metrics.metrics.Reported}. All exporters share it: do not change it.
        @return: an awaitable. Until it is complete, further intervals are dropped, so it must end at some time. A
            failure is logged, and the next interval is sent as usual.
        """

    def close():
        """The agent stops, and has cancelled a pending call: close all connections."""
