"""Instruments, intervals, and the reported metrics."""

import math
from math import nan
from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase
from zope.interface.verify import verifyObject

from txconsul.interfaces import IMetricSink
from txconsul.metrics.instruments import LABELS_MAX, OTHER, RECENT, InstrumentName, RecentSample, Sample, format_labels
from txconsul.metrics.metrics import IDLE_INTERVALS_MIN, Gauge, Metrics
from txconsul.metrics.prefix_filter import PrefixRules


def finished(metrics: Metrics, now: float) -> dict[str, Any]:
    """End an interval, and return its document."""
    metrics.roll(now)
    return metrics.document()


class SampleTests(SynchronousTestCase):
    """Samples of measured values."""

    @given(st.lists(st.floats(-1e6, 1e6), min_size=1, max_size=200))
    def test_aggregates(self, values: list[float]) -> None:
        """Count, sum, extremes, mean and standard deviation are right, in any order of the values."""
        sample = Sample(InstrumentName("a"))
        for value in values:
            sample.add(value)
        found = sample.aggregate()
        assert found is not None
        mean = math.fsum(values) / len(values)
        self.assertEqual((found.count, found.least, found.most), (len(values), min(values), max(values)))
        self.assertLessEqual(abs(found.mean - mean), 1e-6 + abs(mean) * 1e-6)
        if len(values) > 1:
            variance = math.fsum((value - mean) ** 2 for value in values) / (len(values) - 1)
            self.assertLessEqual(abs(found.deviation - math.sqrt(variance)), 1.0)

    def test_quantiles(self) -> None:
        """Quantiles are computed from the newest values only."""
        sample = RecentSample(InstrumentName("a"))
        self.assertTrue(all(math.isnan(one) for one in sample.quantiles()))
        sample.add(7.0)
        self.assertEqual(sample.quantiles(), (7.0, 7.0, 7.0))
        for value in range(1000, 1000 + RECENT):
            sample.add(float(value))
        self.assertEqual(sample.quantiles(), (1063.0, 1115.0, 1126.0))

    def test_restingDistribution(self) -> None:
        """After an interval without values, there are no quantiles, but still the sum."""
        sample = RecentSample(InstrumentName("a"))
        sample.add(7.0)
        sample.end_interval()
        self.assertEqual(sample.quantiles()[0], 7.0)
        sample.end_interval()
        self.assertTrue(math.isnan(sample.quantiles()[0]))
        self.assertEqual((sample.total, sample.total_sum), (1, 7.0))


class IntervalTests(SynchronousTestCase):
    """Ten seconds at a time."""

    def rows(self, document: dict[str, Any], part: str) -> list[tuple[str, float]]:
        """Names and counts or values of one part."""
        return [(one["Name"], one.get("Count", one.get("Value"))) for one in document[part]]

    def test_sink(self) -> None:
        """The class provides IMetricSink."""
        verifyObject(IMetricSink, Metrics())

    def test_shape(self) -> None:
        """A document has Consul's shape."""
        metrics = Metrics(began=1500000000.0)
        metrics.counter("raft.apply").add()
        metrics.gauges(lambda: [Gauge("session_ttl.active", 3)])
        sample = metrics.sample("api.http", method="GET", path="v1_kv_")
        sample.add(1.0)
        sample.add(3.0)
        self.assertEqual(
            metrics.document(),
            {
                "Timestamp": "2017-07-14 02:40:00 +0000 UTC",
                "Gauges": [{"Name": "consul.session_ttl.active", "Value": 3, "Labels": {}}],
                "Points": [],
                "Counters": [
                    {
                        "Name": "consul.raft.apply",
                        "Count": 1,
                        "Rate": 0.1,
                        "Sum": 1,
                        "Min": 1.0,
                        "Max": 1.0,
                        "Mean": 1.0,
                        "Stddev": 0.0,
                        "Labels": {},
                    }
                ],
                "Samples": [
                    {
                        "Name": "consul.api.http",
                        "Count": 2,
                        "Rate": 0.4,
                        "Sum": 4.0,
                        "Min": 1.0,
                        "Max": 3.0,
                        "Mean": 2.0,
                        "Stddev": math.sqrt(2),
                        "Labels": {"method": "GET", "path": "v1_kv_"},
                    }
                ],
            },
        )

    def test_finished(self) -> None:
        """The last finished interval is reported, without idle instruments."""
        metrics = Metrics()
        asked = metrics.counter("asked")
        asked.add()
        self.assertEqual(self.rows(metrics.document(), "Counters"), [("consul.asked", 1)])
        metrics.roll(10.0)
        asked.add()
        asked.add()
        self.assertEqual(self.rows(metrics.document(), "Counters"), [("consul.asked", 1)])
        self.assertEqual(self.rows(finished(metrics, 20.0), "Counters"), [("consul.asked", 2)])
        metrics.roll(30.0)
        self.assertEqual(metrics.document()["Timestamp"], "1970-01-01 00:00:20 +0000 UTC")
        self.assertEqual(self.rows(metrics.document(), "Counters"), [])

    def test_gaugesOnRequest(self) -> None:
        """Gauges are read once for an interval that is requested, and never for the others."""
        metrics = Metrics()
        values = iter(range(1, 10))
        metrics.gauges(lambda: [Gauge("reads", next(values))])
        metrics.roll(10.0)
        documents = [finished(metrics, 20.0), metrics.document(), finished(metrics, 30.0)]
        self.assertEqual([document["Gauges"][0]["Value"] for document in documents], [1, 1, 2])

    def test_sameInstrument(self) -> None:
        """The same name and labels return the same instrument."""
        metrics = Metrics()
        self.assertIs(metrics.counter("a", b="c"), metrics.counter("a", b="c"))
        self.assertIsNot(metrics.counter("a", b="c"), metrics.counter("a", b="d"))

    def test_countedElsewhere(self) -> None:
        """
        For a counter that is read from a function, each interval reports the increase, and Prometheus gets the total.
        """
        metrics, count = Metrics(), [5]
        metrics.counted("asked", lambda: count[0])
        self.assertEqual(self.rows(finished(metrics, 10.0), "Counters"), [("consul.asked", 5)])
        self.assertEqual(self.rows(finished(metrics, 20.0), "Counters"), [])
        count[0] = 7
        self.assertEqual([one.value for one in metrics.prometheus_metrics()], [7])
        self.assertEqual(self.rows(finished(metrics, 30.0), "Counters"), [("consul.asked", 2)])
        self.assertEqual([one.value for one in metrics.prometheus_metrics()], [7])

    def test_together(self) -> None:
        """Several samples can be reported as one, per interval and in total."""
        metrics = Metrics()
        first, second = metrics.sample("a"), metrics.sample("b")
        metrics.together("both", [first, second])
        first.add(1.0)
        second.add(5.0)
        row = finished(metrics, 10.0)["Samples"][-1]
        self.assertEqual((row["Name"], row["Count"], row["Min"], row["Max"]), ("consul.both", 2, 1.0, 5.0))
        second.add(2.0)
        (both,) = [one for one in metrics.prometheus_metrics() if one.name == "consul.both"]
        self.assertEqual((both.count, both.value), (3, 8.0))

    def test_hostname(self) -> None:
        """When a host name is given, it becomes part of the names of gauges, but not of counters."""
        metrics = Metrics(prefix="c", hostname="h1")
        metrics.gauges(lambda: [Gauge("up", 1)])
        metrics.counter("asked").add()
        document = metrics.document()
        self.assertEqual(self.rows(document, "Gauges"), [("c.h1.up", 1)])
        self.assertEqual(self.rows(document, "Counters"), [("c.asked", 1)])

    def test_rules(self) -> None:
        """
        The longest matching prefix decides whether a metric is reported, and blocking wins a tie. A blocked counter is
        still counted, and appears when the rules change.
        """
        rules = PrefixRules(("consul.raft.apply", "consul.http.GET", "twice"), ("consul.http", "twice"), True)
        for name, is_reported in {
            "consul.raft.apply": True,
            "consul.http.GET.v1": True,
            "consul.http.PUT": False,
            "consul.kvs": True,
            "twice": False,
            "c": True,
        }.items():
            self.assertEqual(rules(name), is_reported, name)
        metrics = Metrics(rules=PrefixRules((), (), False))
        metrics.counter("asked").add()
        metrics.gauges(lambda: [Gauge("up", 1)])
        self.assertEqual(
            (metrics.document()["Counters"], metrics.document()["Gauges"], metrics.prometheus_metrics()), ([], [], [])
        )
        metrics.rules = rules
        self.assertEqual(self.rows(metrics.document(), "Counters"), [("consul.asked", 1)])


class FamilyTests(SynchronousTestCase):
    """Labels with external values."""

    def test_bounded(self) -> None:
        """Above a limit, further label values share a counter, so that clients cannot fill the memory."""
        metrics = Metrics()
        asked = metrics.counters("asked", "service", "tag")
        for number in range(LABELS_MAX + 50):
            asked.add(f"s{number}", "")
        rows = metrics.document()["Counters"]
        self.assertEqual(len(rows), LABELS_MAX + 1)
        (rest,) = [row for row in rows if row["Labels"]["service"] == OTHER]
        self.assertEqual(rest["Count"], 50)

    def test_forgotten(self) -> None:
        """Instruments without values for a minute are dropped, and make room for others."""
        metrics = Metrics()
        asked = metrics.counters("asked", "service")
        for number in range(LABELS_MAX):
            asked.add(f"s{number}")
        for _ in range(IDLE_INTERVALS_MIN):
            metrics.roll(0.0)
            self.assertEqual(len(metrics.prometheus_metrics()), 1 + LABELS_MAX)
        metrics.roll(0.0)
        self.assertEqual(len(metrics.prometheus_metrics()), 1)
        asked.add("new")
        self.assertIn((("service", "new"),), [one.labels for one in metrics.prometheus_metrics()])

    def test_retention(self) -> None:
        """Series exist from the start. Only those with external values vanish, after the time of retention."""
        metrics = Metrics(retention_seconds=300.0)
        metrics.counter("plain")
        metrics.sample("times", op="set").add(2.0)
        metrics.counters("asked", "service").add("web")
        names = ["consul.plain", "consul.times", "consul.asked", "consul.asked"]
        self.assertEqual([one.name for one in metrics.prometheus_metrics()], names)
        for _ in range(31):
            metrics.roll(0.0)
        self.assertEqual([one.name for one in metrics.prometheus_metrics()], names)
        metrics.roll(0.0)
        self.assertEqual([one.name for one in metrics.prometheus_metrics()], names[:3])

    def test_withoutExpiry(self) -> None:
        """A family of counters with C{expire=False} keeps its series through 100 idle intervals."""
        metrics = Metrics()
        metrics.counters("refused", "op", expire=False).add("read")
        for _ in range(100):
            metrics.roll(0.0)
        self.assertEqual([one.value for one in metrics.prometheus_metrics()], [0, 1])

    def test_levels(self) -> None:
        """
        A level is reported as a gauge with its present value. A gauge whose value is NaN is reported only to
        Prometheus.
        """
        metrics = Metrics()
        metrics.level("open", kind="x").value += 2
        metrics.level("open", kind="x").value -= 1
        metrics.gauges(lambda: [Gauge("unknown", nan)])
        self.assertEqual(metrics.document()["Gauges"], [{"Name": "consul.open", "Value": 1, "Labels": {"kind": "x"}}])
        self.assertEqual([one.name for one in metrics.prometheus_metrics()], ["consul.unknown", "consul.open"])

    def test_labelsNotUTF8(self) -> None:
        """Bytes that are not UTF-8 are escaped, so that two such names do not give Prometheus one series twice."""
        self.assertEqual(format_labels((("service", "ä\udcff"),)), r'{service="ä\\udcff"}')
