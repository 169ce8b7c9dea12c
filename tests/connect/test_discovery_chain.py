"""Discovery chains: compiled from entries; any entries give a chain or an error."""

from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests import tries
from tests.connect.chains import (
    ENTRIES,
    HERE,
    HTTP,
    compiled,
)
from tests.counting import at_most_lines
from txconsul.errors import InvalidRequest
from txconsul.language.duration import SECOND
from txconsul.records.codec.config_entry import entry_from
from txconsul.records.mesh.discovery_chain import CompiledDiscoveryChain, DiscoveryTarget


def target(chain: CompiledDiscoveryChain, id: str) -> DiscoveryTarget:
    """Return one target of a chain."""
    assert chain.targets is not None
    return chain.targets[id]


class ChainTests(SynchronousTestCase):
    """Cases that are not in the recorded requests to Consul."""

    def test_nothingSaid(self) -> None:
        """Without entries, a service is its own target."""
        chain = compiled("web")
        self.assertEqual((chain.default, chain.protocol), (True, "tcp"))
        self.assertEqual(chain.start_node, "resolver:web.default.default.dc1")
        self.assertEqual(target(chain, "web.default.default.dc1").sni, "web.default.dc1.internal.t.consul")

    def test_splittersWithinSplitters(self) -> None:
        """Nested splitters are combined: weights are multiplied, and the header changes of all are applied."""
        splits = [
            {"Weight": 33.33, "Service": "b", "RequestHeaders": {"Set": {"x": "a", "y": "a"}, "Remove": ["r"]}},
            {"Weight": 66.67, "ResponseHeaders": {"Add": {"z": "a"}}},
        ]
        inner = [
            {"Weight": 50, "RequestHeaders": {"Set": {"x": "b"}, "Add": {"w": "b"}, "Remove": ["r", "s"]}},
            {"Weight": 50, "Service": "c"},
        ]
        chain = compiled(
            "a",
            HTTP,
            {"Kind": "service-splitter", "Name": "a", "Splits": splits},
            {"Kind": "service-splitter", "Name": "b", "Splits": inner},
        )
        nodes = chain.nodes or {}
        self.assertNotIn("splitter:b.default.default", nodes)
        found = nodes[chain.start_node].splits or ()
        self.assertEqual([one.weight for one in found], [16.67, 16.67, 66.67])
        definition = found[0].definition
        assert definition is not None
        headers = definition.request_headers
        assert headers is not None
        self.assertEqual((headers.set, headers.add, headers.remove), ({"x": "b", "y": "a"}, {"w": "b"}, ("r", "s")))

    def test_outside(self) -> None:
        """
        A service with C{ExternalSNI} is an external target with that SNI, and ignores the default mesh gateway mode.
        """
        chain = compiled(
            "ext",
            {"Kind": "proxy-defaults", "MeshGateway": {"Mode": "local"}},
            {"Kind": "service-defaults", "Name": "ext", "ExternalSNI": "ext.example"},
        )
        found = target(chain, "ext.default.default.dc1")
        self.assertEqual((found.external, found.sni, found.mesh_gateway.mode), (True, "ext.example", ""))
        self.assertEqual(found.name, "ext.default.dc1.internal.t.consul")

    def test_overruled(self) -> None:
        """
        Overriding a chain's gateway mode, protocol or timeout gives Consul's customization hash, or none if nothing
        changes.
        """
        for mode, protocol, seconds, hashed in (
            ("local", "http2", 7, "ff86fc37"),
            ("", "grpc", 0, "ef15b5b5"),
            ("", "", 2, "2eacfe57"),
            ("none", "", 0, "fc9afadf"),
            ("", "tcp", 5, ""),
        ):
            setting = HERE._replace(mesh_gateway=mode, protocol=protocol, connect_timeout=seconds * SECOND)
            self.assertEqual(compiled("web", setting=setting).customization_hash, hashed)

    def test_withoutHTTP(self) -> None:
        """If the protocol is overridden to TCP, the chain skips the service's splitter and starts at its resolver."""
        splits = [{"Weight": 100, "Service": "b"}]
        entries = HTTP, {"Kind": "service-splitter", "Name": "a", "Splits": splits}
        chain = compiled("a", *entries, setting=HERE._replace(protocol="tcp"))
        self.assertEqual((chain.start_node, chain.protocol), ("resolver:a.default.default.dc1", "tcp"))
        self.assertTrue(chain.customization_hash)

    def test_tooManyWays(self) -> None:
        """A few entries that would give an extreme number of splits are refused immediately."""
        layers = [
            {
                "Kind": "service-splitter",
                "Name": f"{side}{at}",
                "Splits": [{"Weight": 50, "Service": f"{other}{at + 1}"} for other in "ab"],
            }
            for at in range(60)
            for side in "ab"
        ]
        with at_most_lines(500_000):
            refusal = self.assertRaises(InvalidRequest, compiled, "a0", HTTP, *layers)
            self.assertEqual(str(refusal), 'discovery chain "a0" has more than 10000 splits')


# ---- any entries ----


def _valid(said: dict[str, Any]) -> bool:
    try:
        entry_from(said).normalize().validate()
    except InvalidRequest:
        return False
    return True


class AnyEntriesTests(SynchronousTestCase):
    """Any valid entries."""

    @settings(max_examples=tries(40))
    @given(st.lists(ENTRIES.filter(_valid), max_size=8), st.sampled_from(("", "", "tcp", "grpc")))
    def test_followedToItsEnd(self, said: list[dict[str, Any]], protocol: str) -> None:
        """
        Any valid config entries either are refused, or compile to a chain in which each referenced node and target
        exists and no splitter leads to another.
        """
        try:
            chain = compiled("a", HTTP, *said, setting=HERE._replace(protocol=protocol))
        except InvalidRequest as refusal:
            self.assertTrue(str(refusal))
            return
        nodes, targets = chain.nodes or {}, chain.targets or {}
        self.assertIn(chain.start_node, nodes)
        for key, node in nodes.items():
            self.assertEqual(key, node.key)
            self.assertLessEqual(set(node.next_nodes), set(nodes))
            self.assertFalse([one for one in node.splits or () if nodes[one.next_node].type == "splitter"])
            if node.resolver is not None:
                failover = node.resolver.failover
                ends = {node.resolver.target, *((failover.targets or ()) if failover is not None else ())}
                self.assertLessEqual(ends, set(targets))
            else:
                self.assertTrue(node.next_nodes)
