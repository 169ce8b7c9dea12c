"""The configuration and the metrics of the agent's cache."""

import math

from twisted.trial.unittest import SynchronousTestCase

from tests.agent.caching import CachedServer
from tests.agent.configuring import ConfigurationTestCase
from txconsul.agent.cache.cache_settings import CACHED, fetch_limits, publish_cache_metrics
from txconsul.agent.listeners.dns import dns_settings
from txconsul.basics.caching.entry import RETENTION_SECONDS, FetchLimits
from txconsul.metrics.metrics import Metrics
from txconsul.metrics.names import help_of
from txconsul.records.catalog.requests import ServiceSpecificRequest

SERVER = 'server = true bootstrap = true data_dir = "d" bind_addr = "127.0.0.1"'


class MetricTests(SynchronousTestCase):
    """The metrics of the cache."""

    def test_told(self) -> None:
        """
        The cache's metrics count hits, misses and successful and failed fetches for each kind of query, the fetches in
        total, and the number of entries.
        """
        server, metrics = CachedServer(), Metrics()
        publish_cache_metrics(server.cache, metrics)
        server.register("n1")
        web = ServiceSpecificRequest(datacenter="dc1", service_name="web")
        server.ask("Health.ServiceNodes", web)
        server.turn()
        server.ask("Health.ServiceNodes", web)
        refused = server.ask("Health.ServiceNodes", web, filter="no ==")
        server.turn()
        self.failureResultOf(refused)
        document = metrics.document()
        counters = {(one["Name"], *one["Labels"].values()): one["Count"] for one in document["Counters"]}
        self.assertEqual(
            counters,
            {
                ("consul.cache.health-services.hit",): 1,
                ("consul.cache.health-services.miss_new",): 2,
                ("consul.cache.health-services.fetch_success",): 1,
                ("consul.cache.health-services.fetch_error",): 1,
                ("consul.cache.fetch_success", "false"): 1,
                ("consul.cache.fetch_error", "true"): 1,
            },
        )
        self.assertEqual(
            [(one["Name"], one["Value"]) for one in document["Gauges"]], [("consul.cache.entries_count", 1)]
        )

    def test_expired(self) -> None:
        """An entry that is not used for three days is removed."""
        server, metrics = CachedServer(), Metrics()
        publish_cache_metrics(server.cache, metrics)
        server.ask("Health.ServiceNodes", ServiceSpecificRequest(datacenter="dc1", service_name="web"))
        server.turn()
        self.assertEqual(len(server.cache), 1)
        server.clock.pump([600.0] * (int(RETENTION_SECONDS) // 600 + 2))
        self.assertEqual(len(server.cache), 0)
        (found,) = [one.value for one in metrics.prometheus_metrics() if one.name == "consul.cache.evict_expired"]
        self.assertEqual(found, 1)

    def test_described(self) -> None:
        """The documentation of metrics contains every kind."""
        for kind in CACHED.values():
            self.assertIsNotNone(help_of(f"cache.{kind.name}.hit"), kind.name)


class SettingsTests(ConfigurationTestCase):
    """Keys to settings."""

    def test_limits(self) -> None:
        """By default there is no rate limit and a burst of two. A negative rate is no limit."""
        self.assertEqual(fetch_limits(self.load(hcl=SERVER)), FetchLimits(math.inf, 2))
        said = self.load(hcl=SERVER + " cache { entry_fetch_rate = 0.5 entry_fetch_max_burst = 7 }")
        self.assertEqual(fetch_limits(said), FetchLimits(0.5, 7))
        said = self.load(hcl=SERVER + " cache { entry_fetch_rate = -1 }")
        self.assertEqual(fetch_limits(said), FetchLimits(math.inf, 2))

    def test_dns(self) -> None:
        """DNS uses the cache only if C{dns_config.use_cache} is set."""
        settings = dns_settings(self.load(hcl=SERVER))
        self.assertEqual((settings.use_cache, settings.cache_max_age), (False, 0.0))
        said = self.load(hcl=SERVER + ' dns_config { use_cache = true cache_max_age = "2s" }')
        settings = dns_settings(said)
        self.assertEqual((settings.use_cache, settings.cache_max_age), (True, 2.0))
