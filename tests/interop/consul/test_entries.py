"""
A real Consul server and ours get the same random changes of config entries, and must refuse the same ones.

This is necessary for servers of one group. C{TXCONSUL_TEST_CONSUL} is the path of a consul 1.21 program; without it
this is skipped. C{TXCONSUL_SEED} is the seed of the changes.
"""

import json
import os
from random import Random
from typing import Any
from urllib.error import HTTPError

from tests.api.http.asking import Asking
from tests.interop.consul_server import ConsulServerTestCase

CHANGES = 400
#: Few names, so that entries meet.
_NAMES = "abcd"


class Writer:
    """Writes random config entries."""

    def __init__(self, seed: int) -> None:
        self._rng = Random(seed)
        self._kinds = 5 * [self.resolver] + 4 * [self.splitter, self.defaults] + 3 * [self.router]
        self._kinds += 2 * [self.intentions, self.ingress] + [self.proxies, self.exported, self.terminating, self.mesh]

    def change(self) -> tuple[str, str, Any]:
        """Method, path and body."""
        entry = self._rng.choice(self._kinds)()
        if self._rng.random() < 0.3:
            return "DELETE", f"/v1/config/{entry['Kind']}/{entry.get('Name', 'mesh')}", None
        return "PUT", "/v1/config", entry

    def sometimes(self, share: float, **fields: Any) -> dict[str, Any]:
        """These fields, or none."""
        return fields if self._rng.random() < share else {}

    def name(self, *more: str) -> str:
        """Choose a random name."""
        return self._rng.choice([*_NAMES, *more])

    def target(self) -> dict[str, Any]:
        """Another service, or a subset of it, or of this one."""
        return self.sometimes(0.8, Service=self.name()) | self.sometimes(
            0.3, ServiceSubset=self._rng.choice(["v1", "v2"])
        )

    def resolver(self) -> dict[str, Any]:
        subsets: dict[str, Any] = {name: {} for name in self._rng.sample(["v1", "v2"], self._rng.randint(0, 2))}
        entry = {"Kind": "service-resolver", "Name": self.name(), "Subsets": subsets}
        if subsets:
            entry |= self.sometimes(0.4, DefaultSubset=self._rng.choice([*subsets]))
        away = self._rng.choice([{"Datacenter": "dc2"}, {"Service": self.name(), "Peer": "p"}])
        goal = self.target() | {"Service": self.name()} if self._rng.random() < 0.8 else away
        if self._rng.random() < 0.35:
            return entry | {"Redirect": goal}
        rule = {"Targets": [goal]} if self._rng.random() < 0.5 else {"Service": self.name()}
        return entry | self.sometimes(0.5, Failover={self._rng.choice(["*", *subsets]): rule})

    def splitter(self) -> dict[str, Any]:
        weights = self._rng.choice([(100,), (50, 50), (20, 30.5, 49.5)])
        splits = [{"Weight": weight, **self.target()} for weight in weights]
        return {"Kind": "service-splitter", "Name": self.name(), "Splits": splits}

    def router(self) -> dict[str, Any]:
        routes = [self.sometimes(0.9, Destination=self.target()) for _ in range(self._rng.randint(0, 2))]
        return {"Kind": "service-router", "Name": self.name(), "Routes": routes}

    def defaults(self) -> dict[str, Any]:
        protocol = self._rng.choice(["http", "http", "http", "tcp", "grpc", ""])
        rare = self.sometimes(0.1, ExternalSNI="x.test") | self.sometimes(0.1, MutualTLSMode="permissive")
        return {"Kind": "service-defaults", "Name": self.name(), "Protocol": protocol, **rare}

    def proxies(self) -> dict[str, Any]:
        protocol = self._rng.choice(["http", "http", "http", "tcp"])
        return {"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": protocol}}

    def intentions(self) -> dict[str, Any]:
        permissions = [{"Action": "deny", "HTTP": {"PathExact": "/"}}]
        decision = self.sometimes(0.4, Permissions=permissions) or {"Action": "allow"}
        return {"Kind": "service-intentions", "Name": self.name("*"), "Sources": [{"Name": self.name(), **decision}]}

    def exported(self) -> dict[str, Any]:
        services = [{"Name": self.name("*"), "Consumers": [{"Peer": "p"}]}]
        return {"Kind": "exported-services", "Name": "default", "Services": services}

    def ingress(self) -> dict[str, Any]:
        listener = {"Port": 80, "Protocol": self._rng.choice(["http", "tcp"]), "Services": [{"Name": self.name()}]}
        return {"Kind": "ingress-gateway", "Name": self._rng.choice("gh"), "Listeners": [listener]}

    def terminating(self) -> dict[str, Any]:
        return {"Kind": "terminating-gateway", "Name": self._rng.choice("gh"), "Services": [{"Name": self.name("*")}]}

    def mesh(self) -> dict[str, Any]:
        return {"Kind": "mesh", "AllowEnablingPermissiveMutualTLS": self._rng.random() < 0.5}


class ConsulEntriesTests(ConsulServerTestCase):
    """One server of Consul, and a door of ours."""

    async def test_refusesTheSame(self) -> None:
        """Consul and txconsul agree on whether to accept each of many random writes and deletions of config entries."""
        await self.start_real(bootstrap=True)
        await self.put("led", b"1")
        ours, taken = Asking(), 0
        seed = int(os.environ.get("TXCONSUL_SEED", "1"))
        writer = Writer(seed)
        for number in range(CHANGES):
            method, path, entry = writer.change()
            body = None if entry is None else json.dumps(entry).encode()
            try:
                await self.http(method, path, body)
                theirs = ""
            except HTTPError as error:
                theirs = error.read().decode()
            answer = ours.ask(method, path, body or b"")
            # which of several errors is reported first depends on the order of Go's maps
            said = (f"TXCONSUL_SEED={seed}", number, method, path, entry, theirs, answer.body)
            self.assertEqual(answer.status == 200, not theirs, said)
            taken += not theirs
        self.assertGreater(taken, CHANGES // 4)
