"""The agent's own services and checks over HTTP: spellings, strictness, answers."""

import json
from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from twisted.internet.defer import Deferred

from tests.agent.local_agent import LocalAgent
from tests.api.http.agent.agent_api import AgentTestCase
from tests.api.http.asking import settings
from tests.counting import LineCounter
from txconsul.api.http.request_dispatch import APIDispatcher
from txconsul.api.http.route_table import ROUTES
from txconsul.net.http_server.response import HTTPResponse


class OneServiceTests(AgentTestCase):
    """Reads of one service."""

    def lines(self) -> int:
        with (counter := LineCounter()).counting():
            for path in ("service/web", "health/service/id/web"):
                self.asking.ask("GET", f"/v1/agent/{path}")
        return counter.lines

    def test_workIsConstant(self) -> None:
        """Reading one service and its health runs about as many lines of code with 30 other services as with none."""
        self.put("service/register", {"Name": "web", "Check": {"TTL": "1h"}})
        self.lines()  # compiles encoders
        alone = self.lines()
        for number in range(30):
            self.put("service/register", {"Name": f"db{number}", "Check": {"TTL": "1h"}})
        self.assertLess(self.lines(), alone + 30)


class DottedIDTests(AgentTestCase):
    """IDs with dot segments, sent as clients do that escape no dots."""

    def test_changedAndRemoved(self) -> None:
        """
        Checks and services with IDs such as C{..} or C{x/../y} can be updated and deregistered by their paths, without
        affecting the others.
        """
        ids = [".", "..", "x/../y", "x/./y", "../y", "y/..", "y"]
        for id in ids:
            self.put("check/register", {"ID": id, "Name": "n", "TTL": "1h"})
            self.put("service/register", {"ID": id, "Name": "n"})
        for id in ids:
            for path in ("pass", "warn", "fail"):
                self.put(f"check/{path}/{id}")
            self.put(f"check/update/{id}", {"Status": "passing"})
            passing = [key for key, one in self.asking.get("/v1/agent/checks").items() if one["Status"] == "passing"]
            self.assertEqual(passing, [id])
            self.put(f"service/maintenance/{id}?enable=true")
            self.put(f"service/deregister/{id}")
            self.put(f"check/deregister/{id}")
            self.assertNotIn(id, self.asking.get("/v1/agent/services"))
        self.assertEqual(self.asking.get("/v1/agent/checks"), {})

    def test_otherPaths(self) -> None:
        """A path with a dot segment outside of the ID, or with an empty segment, is redirected to its clean form."""
        for path, clean in (
            ("../agent/check/pass/a", "/v1/agent/check/pass/a"),
            ("check/../check/pass/a", "/v1/agent/check/pass/a"),
            ("check/pass//a", "/v1/agent/check/pass/a"),
        ):
            answer = self.asking.ask("PUT", f"/v1/agent/{path}")
            self.assertEqual(answer.status, 307)
            self.assertIn(f"Location: {clean}\r\n".encode(), answer.head)


class DefinitionTests(AgentTestCase):
    """Bodies."""

    def test_spellings(self) -> None:
        """Field names are not case-sensitive. Some may be in snake case, as in Consul."""
        service = {
            "name": "web",
            "enable_tag_override": True,
            "tagged_addresses": {"lan": {"address": "h", "port": 1}},
            "check": {"ttl": "10s", "deregister_critical_service_after": "1m", "service_id": "ignored"},
        }
        self.assertEqual(self.put("service/register", service), "")
        found = self.asking.get("/v1/agent/services")["web"]
        self.assertTrue(found["EnableTagOverride"])
        self.assertEqual(found["TaggedAddresses"], {"lan": {"Address": "h", "Port": 1}})
        self.put("check/register", {"id": "c", "name": "n", "service_id": "web", "ttl": 600000000000})
        self.put("check/register", {"Name": "d", "Tcp": "h:1", "interval": "10h", "tls_skip_verify": True})
        checks = self.asking.get("/v1/agent/checks")
        self.assertEqual(
            {id: one["Type"] for id, one in checks.items()}, {"service:web": "ttl", "c": "ttl", "d": "tcp"}
        )
        self.assertEqual(checks["d"]["Interval"], "10h0m0s")

    def test_spellingsOfTheMesh(self) -> None:
        """
        The fields of proxies may be in snake case, in the agent and the catalog. Unknown fields of C{connect} are
        ignored.
        """
        proxy = {
            "destination_service_name": "web",
            "mesh_gateway": {"mode": "local"},
            "upstreams": [{"destination_name": "db", "local_bind_port": 9}],
            "expose": {"paths": [{"path": "/", "listener_port": 7, "local_path_port": 8}]},
        }
        service = {"name": "side", "kind": "connect-proxy", "port": 1, "proxy": proxy}
        self.put("service/register", service)
        beside = {"name": "web", "port": 80, "connect": {"sidecar_service": {"port": 3}, "colour": "red"}}
        self.put("service/register", beside)
        found = self.asking.get("/v1/agent/services")
        self.assertEqual({*found}, {"side", "web", "web-sidecar-proxy"})
        body = {"Node": "n", "Address": "h", "Service": {"Service": "side", "Kind": "connect-proxy", "Port": 1}}
        body["Service"]["proxy"] = proxy  # type: ignore[index]
        answer = self.asking.ask("PUT", "/v1/catalog/register", json.dumps(body).encode())
        self.assertEqual(answer.status, 200, answer.body)
        (registered,) = self.asking.get("/v1/catalog/service/side")
        for shown in (found["side"]["Proxy"], registered["ServiceProxy"]):
            self.assertEqual(shown["DestinationServiceName"], "web")
            self.assertEqual(shown["MeshGateway"], {"Mode": "local"})
            self.assertEqual(
                (shown["Upstreams"][0]["DestinationName"], shown["Upstreams"][0]["LocalBindPort"]), ("db", 9)
            )
            path = shown["Expose"]["Paths"][0]
            self.assertEqual((path["ListenerPort"], path["LocalPathPort"]), (7, 8))

    def test_strict(self) -> None:
        """Unknown names at any depth, and values of other types, are refused."""
        for body in (
            b"",
            b"{",
            b"[]",
            {"Name": "a", "Shade": 1},
            {"Name": "a", "Port": "80"},
            {"Name": "a", "Check": {"TTL": "ten"}},
            {"Name": "a", "Checks": [{"TTL": "1s", "Frequency": 1}]},
            {"Name": "a", "Connect": {"SidecarService": {"Colour": 1}}},
        ):
            self.assertTrue(self.put("service/register", body, 400).startswith("Request decode failed: "))
        for body in ({"Name": "a", "CheckID": "b", "TTL": "1s"}, {"Name": "a", "TTL": "soon"}):
            self.assertTrue(self.put("check/register", body, 400).startswith("Request decode failed: "))
        self.assertEqual(self.asking.get("/v1/agent/services"), {})

    @given(
        st.recursive(
            st.none() | st.booleans() | st.integers() | st.text(max_size=5),
            lambda inner: (
                st.lists(inner, max_size=3)
                | st.dictionaries(
                    st.sampled_from(
                        [
                            "Name",
                            "Check",
                            "checks",
                            "TTL",
                            "Connect",
                            "sidecar_service",
                            "Proxy",
                            "upstreams",
                            "expose",
                            "paths",
                            "x",
                        ]
                    ),
                    inner,
                    max_size=4,
                )
            ),
            max_leaves=12,
        )
    )
    def test_anything(self, body: Any) -> None:
        """Any JSON is accepted or refused, and does not break the agent."""
        agent = LocalAgent()
        api = APIDispatcher(agent.served.door, settings(), ROUTES)
        self.asking.api = api
        for path in ("service/register", "check/register", "check/update/none"):
            answer = self.asking.ask("PUT", f"/v1/agent/{path}", json.dumps(body).encode())
            self.assertTrue(answer.status in (200, 400, 404) or answer.body, answer)  # other answers have a reason
        agent.running.stop_all()


class AnswerTests(AgentTestCase):
    """Answers about services and checks."""

    def test_notes(self) -> None:
        """The output of a TTL check comes from C{?note} or from the body. An empty object is no output."""
        self.put("check/register", {"ID": "c", "Name": "c", "TTL": "1m"})
        for query, body, output in (
            ("", b"disk full\n", "disk full"),
            ("?note=slow", b"disk full", "slow"),
            ("", b"{}", ""),
            ("", b'{"Status": "critical", "Output": "disk full"}', "disk full"),
            ("", b'{"output": "slow", "other": 1}', "slow"),
            ("", b"{not JSON", "{not JSON"),
        ):
            for verb in ("pass", "warn", "fail"):
                self.put(f"check/{verb}/c{query}", body)
                self.assertEqual(self.asking.get("/v1/agent/checks")["c"]["Output"], output)

    def test_health(self) -> None:
        """
        A service's health gets 200, 429 or 503 for passing, warning or critical checks, as JSON or as one word, and 503
        in maintenance. A missing service gets 404, and a line break in its ID adds no header.
        """
        self.put("service/register", {"Name": "web", "Check": {"CheckID": "c", "TTL": "1m", "Status": "passing"}})
        for verb, status, word in (("pass", 200, b"passing"), ("warn", 429, b"warning"), ("fail", 503, b"critical")):
            self.put(f"check/{verb}/c")
            for path in ("id/web", "name/web"):
                self.assertEqual(self.get(f"health/service/{path}?format=text", status).body, word)
                self.assertIn(b"X-Consul-Reason: " + word, self.get(f"health/service/{path}", status).head)
        self.put("maintenance?enable=true")
        self.assertEqual(self.get("health/service/id/web?format=text", 503).body, b"maintenance")
        for path, empty in (("id", {"AggregatedStatus": "critical", "Service": None, "Checks": None}), ("name", [])):
            answer = self.get(f"health/service/{path}/none", 404)
            self.assertEqual(json.loads(answer.body), empty)  # type: ignore[arg-type]
        self.asking.api = APIDispatcher(self.agent.served.door, settings(keep_unprintable=True), ROUTES)
        head = self.get("health/service/id/a%0d%0aX-B:1?format=text", 404).head
        self.assertNotIn(b"\r\nX-B", head)

    def test_filters(self) -> None:
        """The agent's services and checks can be selected with C{?filter}. A filter on C{Datacenter} gets 500."""
        for name in ("web", "db"):
            self.put("service/register", {"Name": name, "Tags": [name], "Check": {"TTL": "1m"}})
        self.assertEqual([*self.asking.get('/v1/agent/services?filter="db"+in+Tags')], ["db"])
        self.assertEqual([*self.asking.get("/v1/agent/checks?filter=ServiceName==web")], ["service:web"])
        self.get("services?filter=Datacenter==dc1", 500)

    def test_lists(self) -> None:
        """
        The lists of services and checks ignore parameters for consistency and blocking. The read of one service refuses
        an invalid C{wait} or C{index}.
        """
        self.put("service/register", {"Name": "web"})
        for path in ("services", "checks"):
            self.get(f"{path}?stale&consistent&wait=x&index=x&max_stale=x")
        self.get("service/web?stale&consistent&max_stale=x")
        self.get("service/web?wait=x", 400)
        self.get("service/web?index=x", 400)

    def test_maintenanceParameters(self) -> None:
        """The parameter C{enable} is required, and must be a boolean."""
        self.put("service/register", {"Name": "web"})
        for path, text in (
            ("maintenance", "Missing value for enable"),
            ("maintenance?enable=sure", 'Invalid value for enable: "sure"'),
            ("maintenance?enable=", 'Invalid value for enable: ""'),
            ("service/maintenance/web", "Missing value for enable"),
            ("service/maintenance/?enable=true", "Missing service ID"),
        ):
            self.assertEqual(self.put(path, status=400), text)
        self.put("service/maintenance/none?enable=true", status=404)


class BlockingTests(AgentTestCase):
    """Waiting for a service to change, by the hash of its content."""

    def setUp(self) -> None:
        """One service, and its content hash."""
        super().setUp()
        self.put("service/register", {"Name": "web", "Port": 1})
        self.hash = self.asking.get("/v1/agent/service/web")["ContentHash"]

    def wait(self, query: str = "") -> tuple[Deferred[HTTPResponse], list[Any]]:
        """Ask with the hash; the answer, and where it will be."""
        answer = self.asking.raw("GET", f"/v1/agent/service/web?hash={self.hash}{query}")
        found: list[Any] = []
        answer.addBoth(found.append)
        return answer, found

    def test_changed(self) -> None:
        """A blocking query is answered by a change of its service, not by an equal registration or another service."""
        _, found = self.wait()
        self.put("service/register", {"Name": "other", "Port": 1})
        self.put("service/register", {"Name": "web", "Port": 1})
        self.assertEqual(found, [])
        self.put("service/register", {"Name": "web", "Port": 2})
        self.assertEqual(json.loads(found[0].body)["Port"], 2)
        self.assertNotEqual(json.loads(found[0].body)["ContentHash"], self.hash)

    def test_negativeWait(self) -> None:
        """A blocking query with a negative C{wait} does not return at once, but waits for a change."""
        _, found = self.wait("&wait=-1s")
        self.agent.clock.advance(1.0)
        self.assertEqual(found, [])
        self.put("service/register", {"Name": "web", "Port": 2})
        self.assertEqual(json.loads(found[0].body)["Port"], 2)

    def test_reloaded(self) -> None:
        """A blocking query sees the result of a reload, and not the moment without the service."""
        self.agent.registrations.loader.reload([{"name": "conf", "port": 1}], [])
        self.hash = self.asking.get("/v1/agent/service/conf")["ContentHash"]
        answer = self.asking.raw("GET", f"/v1/agent/service/conf?hash={self.hash}")
        self.agent.registrations.loader.reload([{"name": "conf", "port": 1}], [])
        self.assertNoResult(answer)
        self.agent.registrations.loader.reload([{"name": "conf", "port": 2}], [])
        found = self.successResultOf(answer)
        self.assertEqual((found.status, json.loads(found.body)["Port"]), (200, 2))

    def test_gone(self) -> None:
        """When a service is deregistered, its blocking queries are answered with 404."""
        _, found = self.wait()
        self.put("service/deregister/web")
        self.assertEqual((found[0].status, found[0].body), (404, b"unknown service ID: web"))

    def test_timeUp(self) -> None:
        """After the wait time, the unchanged answer is sent."""
        _, found = self.wait("&wait=5s")
        self.agent.clock.advance(4.9)
        self.assertEqual(found, [])
        self.agent.clock.advance(0.1)
        self.assertEqual(json.loads(found[0].body)["ContentHash"], self.hash)

    def test_nothingStays(self) -> None:
        """A cancelled query leaves nothing behind. Blocking queries are answered when the agent stops."""
        answer, _ = self.wait()
        answer.cancel()
        self.assertEqual(self.agent.clock.getDelayedCalls(), [])
        _, found = self.wait()
        self.agent.served.door.close()
        self.agent.local.wake_watchers()
        self.assertEqual(found[0].status, 200)
        self.assertEqual(self.agent.clock.getDelayedCalls(), [])


class SidecarWarningTests(AgentTestCase):
    def warns(self, sidecar: Any) -> bool:
        definition = {"ID": "web1", "Name": "web", "Port": 80, "Connect": {"SidecarService": {"Port": 81, **sidecar}}}
        response = self.asking.ask("PUT", "/v1/agent/service/register", json.dumps(definition).encode())
        self.assertEqual((response.status, response.body), (200, b""))
        return b"X-Consul-Warning: A sidecar's own checks" in response.head

    def test_ownChecks(self) -> None:
        """A registration warns if the sidecar has checks, and none is an alias of the service's ID."""
        for sidecar in {"Check": {"TTL": "1h"}}, {"Checks": [{"TTL": "1h"}, {"AliasService": "web"}]}:
            self.assertTrue(self.warns(sidecar), sidecar)

    def test_alias(self) -> None:
        """A sidecar with the default checks or with an alias of its service gets no warning."""
        for sidecar in {}, {"Checks": []}, {"Checks": [{"TTL": "1h"}, {"AliasService": "web1"}]}:
            self.assertFalse(self.warns(sidecar), sidecar)
