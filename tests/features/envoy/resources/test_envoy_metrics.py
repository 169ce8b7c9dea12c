"""The labels of Envoy's metrics."""

import re

from twisted.trial.unittest import SynchronousTestCase

from txconsul.features.envoy.resources.bootstrap.metrics import labels

TRUST = "11111111-2222-3333-4444-555555555555"


def split(metric: str) -> tuple[str, dict[str, str]]:
    """What Envoy makes of the name of a metric: the name without the labels, and the labels that are not empty."""
    name, found = metric, {}
    for label in labels((), {}, deprecated=False):
        match = re.search(label["regex"], metric)
        if match is not None:
            name = name.replace(match[1], "")
            found[label["tag_name"].removeprefix("consul.")] = match[2]
    return name, {label: value for label, value in found.items() if value}


class LabelTests(SynchronousTestCase):
    """L{labels}."""

    def test_own(self) -> None:
        """
        A user's metric label replaces a built-in one of the same name. A label without a value gets the value C{1}, and
        a built-in label with an empty value is left out.
        """
        found = labels(["Team=a=b", "canary", "dc=x"], {"dc": "dc1", "zone": ""}, deprecated=True)
        fixed = {label["tag_name"]: label["fixed_value"] for label in found if "fixed_value" in label}
        self.assertEqual(fixed, {"dc": "x", "team": "a=b", "canary": "1"})

    def test_clusters(self) -> None:
        """The service is a label of an upstream's metrics, not a part of their names."""
        name, found = split(f"cluster.web.default.dc1.internal.{TRUST}.consul.upstream_cx_total")
        self.assertEqual(name, "cluster.upstream_cx_total")
        usual = {
            "destination.service": "web",
            "destination.namespace": "default",
            "destination.datacenter": "dc1",
            "destination.routing_type": "internal",
            "destination.trust_domain": TRUST,
            "destination.target": "web.default.dc1",
            "destination.full_target": f"web.default.dc1.internal.{TRUST}",
        }
        self.assertEqual(found, usual)
        name, found = split(f"cluster.abc~v2.web.default.dc1.internal.{TRUST}.consul.upstream_cx_total")
        self.assertEqual(name, "cluster.upstream_cx_total")
        more = {"destination.service_subset": "v2", "destination.custom_hash": "abc"}
        together = {name: f"abc~v2.{usual[name]}" for name in ("destination.target", "destination.full_target")}
        self.assertEqual(found, {**usual, **more, **together})

    def test_otherClusters(self) -> None:
        """
        The metrics of a peer's cluster get the label C{peer} and no C{datacenter}. The prefix C{passthrough~} of a
        cluster's name does not become a C{custom_hash}.
        """
        _, found = split(f"cluster.db.default.east.external.{TRUST}.consul.upstream_cx_total")
        self.assertEqual([found.get(f"destination.{name}") for name in ("peer", "datacenter")], ["east", None])
        _, found = split(f"cluster.passthrough~db.default.dc1.internal.{TRUST}.consul.upstream_cx_total")
        self.assertEqual([found.get(f"destination.{name}") for name in ("service", "custom_hash")], ["db", None])

    def test_listeners(self) -> None:
        """
        The metrics of an upstream's listener get labels: a datacenter for a local one, and a peer for a peered one.
        """
        expected = {"service": "db", "namespace": "default", "partition": "default", "datacenter": "dc1"}
        name, found = split("tcp.upstream.db.default.default.dc1.downstream_cx_total")
        self.assertEqual(name, "tcp.upstream.downstream_cx_total")
        self.assertEqual(found, {f"upstream.{label}": value for label, value in expected.items()})
        name, found = split("http.upstream_peered.db.default.east.downstream_cx_total")
        self.assertEqual(name, "http.upstream_peered.downstream_cx_total")
        expected = {"service": "db", "namespace": "default", "peer": "east"}
        self.assertEqual(found, {f"upstream.{label}": value for label, value in expected.items()})
