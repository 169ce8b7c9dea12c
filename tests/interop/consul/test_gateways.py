"""
Gateways in a group of servers that a real one leads: ours hold what it holds.
"""

import json
from typing import Any

from twisted.internet.defer import Deferred

from tests.interop.consul_server import ID, ConsulServerTestCase
from tests.waiting import eventually


class ConsulGatewayTests(ConsulServerTestCase):
    """A server of theirs leads two of ours."""

    def write(self, kind: str, name: str, **fields: Any) -> Deferred[bytes]:
        """Write an entry there."""
        return self.http("PUT", "/v1/config", json.dumps({"Kind": kind, "Name": name, **fields}).encode())

    def register(self, name: str, **fields: Any) -> Deferred[bytes]:
        """Register an instance there."""
        body = {"Node": "n1", "Address": "10.0.0.1", "Service": {"Service": name, "Port": 1, **fields}}
        return self.http("PUT", "/v1/catalog/register", json.dumps(body).encode())

    def deregister(self, id: str) -> Deferred[bytes]:
        """Forget it."""
        return self.http("PUT", "/v1/catalog/deregister", json.dumps({"Node": "n1", "ServiceID": id}).encode())

    async def test_followed(self) -> None:
        """
        After a Consul leader has changed API, terminating and ingress gateways and their services, our servers have the
        same state as Consul, including the routes that it has bound to the API gateway.
        """
        ours = await self.start_ours()
        leader = await self.leader(ours)
        await self.start_real(bootstrap_expect=3)
        await leader.put(b"before", b"1")
        await leader.consensus.transfer_leadership(ID)
        await eventually(lambda: {one.consensus.leader_id for one in ours} == {ID})
        metadata = ours[0].machine.store.tables.metadata
        await eventually(lambda: "virtual-ips-term-gateway" in metadata.rows)

        listeners = [{"Name": "web", "Port": 80, "Protocol": "http"}, {"Name": "raw", "Port": 81, "Protocol": "tcp"}]
        await self.write("service-defaults", "web", Protocol="http")
        await self.write("api-gateway", "gw", Listeners=listeners)
        await self.write("http-route", "r", Parents=[{"Name": "gw"}], Rules=[{"Services": [{"Name": "web"}]}])
        await self.write("tcp-route", "t", Parents=[{"Name": "gw"}], Services=[{"Name": "db"}])
        await self.register("bank")
        await self.register("web", Connect={"Native": True})
        await self.write("terminating-gateway", "out", Services=[{"Name": "bank"}, {"Name": "mail"}])
        await self.register("out", Kind="terminating-gateway")
        await self.deregister("bank")
        await self.write("terminating-gateway", "out", Services=[{"Name": "*"}, {"Name": "mail", "SNI": "m"}])
        await self.register("news", Connect={"Native": True})
        await self.register("bank")
        await self.deregister("bank")
        await self.write("terminating-gateway", "far", Services=[{"Name": "one"}, {"Name": "two"}])
        await self.write("terminating-gateway", "far", Services=[{"Name": "two"}])
        await self.register("late", Connect={"Native": True})
        await self.write("ingress-gateway", "in", Listeners=[{"Port": 1, "Services": [{"Name": "db"}]}])
        await self.http("DELETE", "/v1/config/terminating-gateway/out")
        await self.same_state(ours)

        bound: Any = ours[0].machine.store.config_entries.get("bound-api-gateway", "gw")
        self.assertEqual({*bound.services}, {"web", "db"})
