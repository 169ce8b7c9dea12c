"""Services with several named ports, from the registration to every answer that shows them."""

import json
from typing import Any
from urllib.parse import quote

from tests.api.http.agent.agent_api import AgentTestCase

PORTS = [{"Default": True, "Name": "http", "Port": 8080}, {"Default": False, "Name": "metrics", "Port": 9102}]
#: The same with the keys of a configuration file, and without the default of C{default}.
WRITTEN = [{"name": "http", "port": 8080, "default": True}, {"name": "metrics", "port": 9102}]


class NamedPortsTests(AgentTestCase):
    """C{Ports}, and C{Port} beside it."""

    def setUp(self) -> None:
        """An agent with two services, which are in the catalog."""
        super().setUp()
        self.put("service/register", {"Name": "web", "Ports": WRITTEN})
        self.put("service/register", {"Name": "old", "Port": 80})
        self.agent.start()
        self.addCleanup(self.agent.stop)
        self.agent.clock.advance(10)

    def instances(self, filter: str) -> Any:
        """The instances of the service for which an expression is true."""
        return self.asking.ask("GET", f"/v1/health/service/web?filter={quote(filter)}")

    def test_agentAndCatalog(self) -> None:
        """The default port is shown as C{Port} too. Other services have no C{Ports}."""
        known = self.asking.get("/v1/catalog/node/a")["Services"]
        for services in (self.asking.get("/v1/agent/services"), known):
            self.assertEqual((services["web"]["Port"], services["web"]["Ports"]), (8080, PORTS))
            self.assertNotIn("Ports", services["old"])
        (row,) = self.asking.get("/v1/catalog/service/web")
        self.assertEqual((row["ServicePort"], row["ServicePorts"]), (8080, PORTS))
        self.assertNotIn("ServicePorts", self.asking.get("/v1/catalog/service/old")[0])

    def test_health(self) -> None:
        """A health query shows a service's named ports, but a filter can match only the default port, as in Consul."""
        (instance,) = json.loads(self.instances("Service.Port == 8080").body)  # type: ignore[arg-type]
        self.assertEqual(instance["Service"]["Ports"], PORTS)
        self.assertEqual(self.instances("Service.Port == 9102").body, b"[]")
        self.assertEqual(self.instances("Service.Ports is empty").status, 500)

    def test_preparedQuery(self) -> None:
        """The result of a prepared query has a service's named ports, and its default port as C{Port}."""
        body = json.dumps({"Name": "q", "Service": {"Service": "web"}}).encode()
        self.assertEqual(self.asking.ask("POST", "/v1/query", body).status, 200)
        (instance,) = self.asking.get("/v1/query/q/execute")["Nodes"]
        self.assertEqual((instance["Service"]["Port"], instance["Service"]["Ports"]), (8080, PORTS))

    def test_transaction(self) -> None:
        """A transaction can register a service with named ports, whose default port then appears as C{Port}."""
        service = {"ID": "web2", "Service": "web", "Ports": PORTS}
        body = json.dumps([{"Service": {"Verb": "set", "Node": "a", "Service": service}}]).encode()
        self.assertEqual(self.asking.ask("PUT", "/v1/txn", body).status, 200)
        found = self.asking.get("/v1/catalog/node/a")["Services"]["web2"]
        self.assertEqual((found["Port"], found["Ports"]), (8080, PORTS))

    def test_portInLog(self) -> None:
        """Commands have the default port in C{Port}, for servers that do not know named ports."""
        service = {"ID": "web2", "Service": "web", "Ports": PORTS}
        proposed = self.asking.served.consensus.proposed
        registration = {"Node": "b", "Address": "10.0.0.2", "Service": service}
        self.asking.ask("PUT", "/v1/catalog/register", json.dumps(registration).encode())
        self.assertEqual(proposed[-1][1].service.port, 8080)
        body = json.dumps([{"Service": {"Verb": "set", "Node": "a", "Service": service}}]).encode()
        self.asking.ask("PUT", "/v1/txn", body)
        self.assertEqual(proposed[-1][1].ops[0].service.service.port, 8080)

    def test_writtenBack(self) -> None:
        """A service with named ports can be registered on another node exactly as the catalog returns it."""
        service = self.asking.get("/v1/catalog/node/a")["Services"]["web"]
        body = json.dumps({"Node": "b", "Address": "10.0.0.2", "Service": service}).encode()
        answer = self.asking.ask("PUT", "/v1/catalog/register", body)
        self.assertEqual(answer.status, 200, answer.body)
        self.assertEqual(len(self.asking.get("/v1/catalog/service/web")), 2)

    def test_none(self) -> None:
        """A service that is registered with null or an empty list as C{Ports} has no C{ServicePorts} in the catalog."""
        for ports in (None, []):
            body = {"Node": "a", "Address": "127.0.0.1", "Service": {"Service": "one", "Port": 1, "Ports": ports}}
            answer = self.asking.ask("PUT", "/v1/catalog/register", json.dumps(body).encode())
            self.assertEqual(answer.status, 200, answer.body)
            self.assertNotIn("ServicePorts", self.asking.get("/v1/catalog/service/one")[0])

    def test_refused(self) -> None:
        """The agent and the catalog refuse a service that sets both C{Port} and C{Ports}, and say why."""
        both = {"Port": 80, "Ports": PORTS}
        wanted = "Port and Ports cannot both be set"
        self.assertIn(wanted, self.put("service/register", {"Name": "web", **both}, 400))
        body = json.dumps({"Node": "a", "Address": "10.0.0.1", "Service": {"Service": "web", **both}}).encode()
        answer = self.asking.ask("PUT", "/v1/catalog/register", body)
        self.assertEqual(answer.status, 500)
        self.assertIn(wanted.encode(), answer.body)
