"""Rows of another datacenter, with the addresses at which they are reached from here."""

import json
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.api.http.asking import Asking

REGISTRATION = {
    "Datacenter": "dc1",
    "Node": "n",
    "Address": "10.0.0.1",
    "TaggedAddresses": {"wan": "198.51.100.1"},
    "Service": {
        "Service": "web",
        "Address": "10.0.0.2",
        "Port": 80,
        "TaggedAddresses": {"wan": {"Address": "198.51.100.2", "Port": 8080}},
    },
}


def places(value: Any) -> set[Any]:
    """Every address and port of an answer, except for the tagged ones."""
    found = set()
    if isinstance(value, list):
        for one in value:
            found |= places(one)
    elif isinstance(value, dict):
        for name, one in value.items():
            if name in ("Address", "ServiceAddress", "Port", "ServicePort"):
                found.add(one)
            elif name != "TaggedAddresses" and name != "ServiceTaggedAddresses":
                found |= places(one)
    return found


class FarRowsTests(SynchronousTestCase):
    """An agent of another datacenter, before a door of C{dc1}."""

    def asked(self, **settings: Any) -> list[tuple[str, set[Any]]]:
        """The addresses in each answer about what is registered in C{dc1}."""
        asking = Asking(**settings)
        asking.ask("PUT", "/v1/catalog/register", json.dumps(REGISTRATION).encode())
        asking.ask("POST", "/v1/query?dc=dc1", b'{"Name": "q", "Service": {"Service": "web"}}')
        return [
            (path, places(asking.get(f"/v1/{path}?dc=dc1")))
            for path in (
                "catalog/nodes",
                "catalog/service/web",
                "catalog/node/n",
                "catalog/node-services/n",
                "health/service/web",
                "query/q/execute",
            )
        ]

    def test_elsewhere(self) -> None:
        """With C{translate_wan_addrs}, a request from another datacenter gets the WAN addresses."""
        for path, found in self.asked(datacenter="dc2", translate_wan_addrs=True):
            node_only = path == "catalog/nodes"
            self.assertEqual(found, {"198.51.100.1"} if node_only else {"198.51.100.1", "198.51.100.2", 8080}, path)

    def test_asTheyAre(self) -> None:
        """In the own datacenter, or without C{translate_wan_addrs}, addresses are not translated."""
        for settings in ({"translate_wan_addrs": True}, {"datacenter": "dc2"}):
            for path, found in self.asked(**settings):
                node_only = path == "catalog/nodes"
                self.assertEqual(found, {"10.0.0.1"} if node_only else {"10.0.0.1", "10.0.0.2", 80}, path)

    def test_withoutAddresses(self) -> None:
        """Answers without addresses are not changed, nor is that for a missing node."""
        asking = Asking(datacenter="dc2", translate_wan_addrs=True)
        self.assertEqual(asking.get("/v1/catalog/services?dc=dc1"), {})
        self.assertEqual(asking.get("/v1/catalog/node/n?dc=dc1"), None)
