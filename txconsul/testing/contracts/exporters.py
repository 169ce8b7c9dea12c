"""Tests that every provider of IMetricExporterFactory must pass."""

from __future__ import annotations

from collections.abc import Mapping
from math import nan

from twisted.internet.task import deferLater
from zope.interface.verify import verifyObject

from txconsul.interfaces import IMetricExporter, IMetricExporterFactory
from txconsul.metrics.metrics import Reported
from txconsul.providers.plugin_calls import start_call
from txconsul.system.process.plugin_loading import METRIC_EXPORTERS
from txconsul.testing.contracts.calling import call_in_thread, call_now
from txconsul.testing.contracts.plugin_case import PluginCase, advancing_time

#: How long a test waits for metrics to arrive, and how often it looks, in seconds.
_ARRIVAL_SECONDS, _POLL_SECONDS = 10.0, 0.01


class MetricExporterContract(PluginCase):
    """
    A test case of your plugin inherits this class and C{TestCase}, starts a destination, and defines L{make_factory}
    and L{received}.

    @ivar options: those for that destination.
    """

    options: Mapping[str, str] = {}

    def make_factory(self) -> IMetricExporterFactory:
        """Return the factory."""
        raise NotImplementedError()

    def received(self) -> str:
        """Return all that the destination has received, as any text that contains the metrics' names."""
        raise NotImplementedError()

    def _exporter(self) -> IMetricExporter:
        exporter: IMetricExporter = self.make_factory().exporter(dict(self.options), self.network)
        self.addCleanup(call_now, exporter, "close")
        return exporter

    async def _expect(self, *words: str) -> None:
        end = self.network.clock.seconds() + _ARRIVAL_SECONDS
        while not all(word in self.received() for word in words) and self.network.clock.seconds() < end:
            await deferLater(self.network.clock, _POLL_SECONDS)
        self.assertEqual([word for word in words if word not in self.received()], [], "metrics have not arrived")

    def test_interface(self) -> None:
        """The factory and its exporter provide their interfaces. An exporter that was never used can be closed."""
        METRIC_EXPORTERS.verify(self.make_factory())
        verifyObject(IMetricExporter, self._exporter())

    def test_reload(self) -> None:
        """A reload makes an exporter in another thread, to validate the options."""
        call_in_thread(self.make_factory().exporter, dict(self.options), self.network)

    def test_unknownOption(self) -> None:
        """A misspelled option is refused."""
        self.assertRaises(ValueError, self.make_factory().exporter, {**self.options, "no_such": "1"}, self.network)

    @advancing_time
    async def test_allKinds(self) -> None:
        """Counters, gauges and samples arrive without C{connect}. Odd labels and values do not prevent that."""
        metrics = (
            Reported("g", "consul.host.undefined", "consul.undefined", (), (nan,)),
            Reported("c", "consul.apples", "consul.apples", (("service", 'a b:|,"\n\u00e9'), ("empty", "")), (3,)),
            Reported("g", "consul.host.pears", "consul.pears", (), (-1.5,)),
            Reported("ms", "consul.plums", "consul.plums", (), (0.25,), 0.5),
        )
        await start_call(self._exporter().send, metrics)
        await self._expect("apples", "pears", "plums")

    @advancing_time
    async def test_intervals(self) -> None:
        """Each interval is sent once, also after an empty one."""
        exporter = self._exporter()
        await start_call(exporter.connect)
        for metrics in (_counter("apples"), (), _counter("pears")):
            await start_call(exporter.send, metrics)
        await self._expect("apples", "pears")
        # A format may have a name several times.
        await self._until(
            lambda: self.received().count("apples") == self.received().count("pears"), "each counter arrives once"
        )

    @advancing_time
    async def test_cancel(self) -> None:
        """A call can be cancelled before C{close}. An agent does not wait for its end."""
        start_call(self._exporter().send, _counter("apples")).addErrback(lambda _: None).cancel()


def _counter(name: str) -> tuple[Reported, ...]:
    return (Reported("c", f"consul.{name}", f"consul.{name}", (), (1,)),)
