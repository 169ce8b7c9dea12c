"""The Grafana dashboard and the alert rules of C{contrib}: a running agent has what they ask for."""

import json
import os
import re
from collections.abc import Iterator

import yaml
from twisted.trial.unittest import SynchronousTestCase

from tests.sources import CONTRIB, RULES
from txconsul.metrics.jobs import KINDS
from txconsul.records.operator.probes import PROBE_TITLES
from txconsul.testing import MemoryCluster

DASHBOARD = CONTRIB / "grafana" / "txconsul.json"
_SERIES = re.compile(r"(consul_\w+)(?:\{([^}]*)\})?")
_LABELS = re.compile(r'(\w+)="([^"]*)"')


def queries() -> Iterator[str]:
    """All queries of both files."""
    for group in yaml.safe_load(RULES.read_text(encoding="utf-8"))["groups"]:
        yield from [rule["expr"] for rule in group["rules"]]
    for panel in json.loads(DASHBOARD.read_text(encoding="utf-8"))["panels"]:
        yield from [target["expr"] for target in panel.get("targets", ())]


class MonitoringFilesTests(SynchronousTestCase):
    """One server, as it is after its start."""

    def test_series(self) -> None:
        """
        A running server exports each metric, with its labels, that the Grafana dashboard or the alert rules query.
        """
        telemetry = {"prometheus_retention_time": "1m", "disable_hostname": True}
        folder = self.mktemp()
        os.makedirs(folder)
        snapshots = {"local_storage": {"path": folder}}
        cluster = MemoryCluster(
            1, configuration={"telemetry": telemetry, "ports": {"grpc": 8502}, "snapshot_agent": snapshots}
        ).start()
        self.addCleanup(cluster.stop)
        cluster.advance(2)
        text = cluster["server1"].ask("GET", "/v1/agent/metrics?format=prometheus").body.decode()
        samples = [
            (name, dict(_LABELS.findall(labels)))
            for name, labels in re.findall(r"^(consul_\w+)(?:\{(.*)\})? ", text, re.MULTILINE)
        ]
        found = list(queries())
        self.assertGreater(len(found), 30)
        for query in found:
            wanted = _SERIES.findall(query)
            self.assertTrue(wanted, query)
            for name, matchers in wanted:
                labels = dict(_LABELS.findall(matchers))
                if "area" in labels:  # a server has only the jobs of its configuration
                    self.assertIn(labels.pop("area"), {kind.area for kind in KINDS.values()})
                if name == "consul_probe_failing":  # and only the probes
                    self.assertIn(labels.pop("name"), PROBE_TITLES)
                self.assertTrue(
                    any(name == one and labels.items() <= its.items() for one, its in samples),
                    f"no series for {name} {labels} of {query}",
                )
