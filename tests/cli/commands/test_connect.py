"""C{txconsul connect}."""

from __future__ import annotations

import json
import os
from typing import Any
from unittest.mock import patch

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import FakeAgent, Outcome, answer, invoke

PATH = "/v1/connect/ca/configuration"
CONFIG = {"Provider": "consul", "Config": {"LeafCertTTL": "24h"}, "ModifyIndex": 7, "ForceWithoutCrossSigning": False}


class AuthorityTests(SynchronousTestCase):
    """C{connect ca}."""

    def set(self, text: str, *flags: str) -> tuple[Outcome, FakeAgent]:
        """Send a file."""
        path = self.mktemp()
        with open(path, "w", encoding="utf-8") as file:
            file.write(text)
        agent = FakeAgent({f"PUT {PATH}": answer("")})
        return invoke("connect", "ca", "set-config", f"-config-file={path}", *flags, agent=agent), agent

    def test_shown(self) -> None:
        """The configuration is shown as JSON; -stale lets any server answer."""
        agent = FakeAgent({f"GET {PATH}?stale=": answer(json.dumps(CONFIG))})
        found = invoke("connect", "ca", "get-config", "-stale", agent=agent)
        self.assertEqual((found.status, json.loads(found.out)), (0, CONFIG))
        self.assertEqual(invoke("connect", "ca", "get-config", agent=FakeAgent({})).status, 1)

    def test_set(self) -> None:
        """The shown configuration can be sent back. Only the flag sets ForceWithoutCrossSigning."""
        found, agent = self.set(json.dumps(CONFIG), "-force-without-cross-signing")
        self.assertEqual((found.status, found.out), (0, b"Configuration updated!\n"))
        self.assertEqual(json.loads(agent.bodies[-1]), {**CONFIG, "ForceWithoutCrossSigning": True})

    def test_refused(self) -> None:
        """Without a file, or with an invalid one, nothing is sent."""
        for text in ("", "{", "[]"):
            found, agent = self.set(text)
            self.assertIn("Error parsing config file: ", found.err)
            self.assertEqual((found.status, agent.bodies), (1, []))
        missing = os.path.join(self.mktemp(), "x")
        for flags, words in (([], "The -config-file flag is required"), ([f"-config-file={missing}"], "Error reading")):
            found = invoke("connect", "ca", "set-config", *flags, agent=FakeAgent({}))
            self.assertEqual((found.status, words in found.err), (1, True))


class ProxyTests(SynchronousTestCase):
    """C{txconsul connect proxy}, without running it."""

    def refusal(self, *flags: str, services: object = None) -> str:
        """The error of a command that must fail."""
        agent = FakeAgent({"GET /v1/agent/services": answer(json.dumps(services or {}))})
        found = invoke("connect", "proxy", *flags, agent=agent)
        self.assertEqual((found.status, found.out), (1, b""))
        return found.err

    def test_mistakes(self) -> None:
        """Wrong flags are reported at once."""
        for flags, words in (
            ((), "One of -sidecar-for, -proxy-id and -service"),
            (("-service=web", "-upstream=db"), "'db'"),
            (("-service=web", "-listen=:80"), "-service-addr must be specified"),
            (("-service=web", "-listen=here", "-service-addr=:80"), "here: missing port"),
            (("-service=web", "-register"), "-register may only"),
            (("-proxy-id=web", "-register"), "-register may only"),
            (("-service=web", "-log-level=loud"), "Invalid log level: loud"),
            (("-service=web", "more"), "non-flag arguments"),
        ):
            self.assertIn(words, self.refusal(*flags), flags)

    def test_sidecars(self) -> None:
        """A service with several sidecars, or none, is an error."""
        sidecar = {"Kind": "connect-proxy", "Proxy": {"DestinationServiceID": "Web"}}
        self.assertIn("No sidecar proxy registered for web", self.refusal("-sidecar-for=web", services={"a": {}}))
        found = self.refusal("-sidecar-for=web", services={"b": sidecar, "a": sidecar})
        self.assertIn("one of the following IDs: a, b", found)


class EnvoyTests(SynchronousTestCase):
    """C{txconsul connect envoy}."""

    PROXY: dict[str, Any] = {"Kind": "connect-proxy", "Proxy": {"DestinationServiceName": "web"}}

    def envoy(
        self,
        *flags: str,
        port: int = 8502,
        tls: int = -1,
        status: int = 200,
        proxy: dict[str, Any] = PROXY,
        id: str = "p",
        services: object = None,
        environment: dict[str, str] | None = None,
    ) -> Outcome:
        """Run the command against an agent."""
        xds = {"Ports": {"Plaintext": port, "TLS": tls}} if port > 0 or tls > 0 else None
        agent = {"GET /v1/agent/self": answer(json.dumps({"xDS": xds}), status)}
        agent[f"GET /v1/agent/service/{id}"] = answer(json.dumps(proxy))
        agent["GET /v1/agent/services"] = answer(json.dumps(services or {}))
        return invoke("connect", "envoy", *flags, agent=FakeAgent(agent), environment=environment)

    def test_bootstrap(self) -> None:
        """The bootstrap configuration has the proxy's ID, the agent's address and the token."""
        flags = (
            "-proxy-id=p",
            "-bootstrap",
            "-token=secret",
            "-admin-bind=127.0.0.1:19001",
            "-http-addr=127.0.0.1:8500",
        )
        usual = {"socket_address": {"address": "127.0.0.1", "port_value": 8502}}
        forbidden = self.envoy(*flags, port=1, status=403)
        self.assertIn(json.dumps(usual), json.dumps(json.loads(forbidden.out)))
        for more, place in (
            ((), usual),
            (("-grpc-addr=http://127.0.0.2:1",), {"socket_address": {"address": "127.0.0.2", "port_value": 1}}),
            (("-grpc-addr=unix:///run/x",), {"pipe": {"path": "/run/x"}}),
        ):
            found = self.envoy(*flags, *more)
            self.assertEqual((found.status, found.err), (0, ""))
            made = json.loads(found.out)
            self.assertEqual(made["node"], {"id": "p", "cluster": "web"})
            self.assertEqual(made["admin"]["address"]["socket_address"]["port_value"], 19001)
            (cluster,) = made["static_resources"]["clusters"]
            self.assertEqual(
                cluster["load_assignment"]["endpoints"][0]["lb_endpoints"][0]["endpoint"]["address"], place
            )
            (service,) = made["dynamic_resources"]["ads_config"]["grpc_services"]
            self.assertEqual(service["initial_metadata"], [{"key": "x-consul-token", "value": "secret"}])

    def test_nomad(self) -> None:
        """Nomad runs the command with these flags. The path of its socket is relative, and its labels are settings."""
        flags = ("-grpc-addr", "unix://alloc/tmp/consul_grpc.sock", "-http-addr", "127.0.0.1:8500", "-admin-bind")
        flags += ("127.0.0.2:19001", "-address", "127.0.0.1:19101", "-proxy-id", "p", "-bootstrap")
        config = {"envoy_stats_tags": ["nomad.job=shop"], "Envoy_Prometheus_Bind_Addr": "0.0.0.0:9102"}
        found = self.envoy(*flags, proxy={"Kind": "connect-proxy", "Service": "x", "Proxy": {"Config": config}})
        self.assertEqual((found.status, found.err), (0, ""))
        made = json.loads(found.out)
        agent, admin = made["static_resources"]["clusters"]
        self.assertIn('{"pipe": {"path": "alloc/tmp/consul_grpc.sock"}}', json.dumps(agent))
        self.assertIn('{"address": "127.0.0.2", "port_value": 19001}', json.dumps(admin))
        self.assertIn({"tag_name": "nomad.job", "fixed_value": "shop"}, made["stats_config"]["stats_tags"])
        (metrics,) = made["static_resources"]["listeners"]
        self.assertEqual(metrics["address"], {"socket_address": {"address": "0.0.0.0", "port_value": 9102}})

    def test_gateways(self) -> None:
        """The agent's only gateway of a kind needs no ID. An ingress gateway says at -address whether it is ready."""
        gateway = {"Kind": "ingress-gateway", "Service": "in"}
        services = {"p": gateway, "q": {"Kind": "mesh-gateway"}, "r": {"Kind": "mesh-gateway"}}
        flags = ("-bootstrap", "-address=127.0.0.1:19100", "-grpc-addr=127.0.0.1:1")
        found = self.envoy("-gateway=ingress", *flags, proxy=gateway, services=services)
        self.assertEqual((found.status, found.err), (0, ""))
        made = json.loads(found.out)
        self.assertEqual(made["node"], {"id": "p", "cluster": "in"})
        (ready,) = made["static_resources"]["listeners"]
        self.assertEqual(ready["address"], {"socket_address": {"address": "127.0.0.1", "port_value": 19100}})
        named = self.envoy("-gateway=mesh", *flags, services=services, environment={"CONNECT_PROXY_ID": "p"})
        self.assertEqual(json.loads(named.out)["node"]["id"], "p")
        for kind, words in (
            ("terminating", "No terminating-gateway registered"),
            ("mesh", "one of the following IDs: q, r"),
            ("api", "-gateway must be one of ingress, mesh, terminating, not api"),
        ):
            self.assertIn(words, self.envoy(f"-gateway={kind}", services=services).err)

    def registered(self, *flags: str) -> tuple[dict[str, Any], Outcome]:
        """Register a gateway. @return: what the agent gets, and the outcome."""
        agent = FakeAgent(
            {
                "PUT /v1/agent/service/register": answer(),
                "GET /v1/agent/service/g": answer(json.dumps({"Kind": "mesh-gateway", "Service": "g"})),
            }
        )
        more = ("-gateway=mesh", "-register", "-service=g", "-bootstrap", "-grpc-addr=127.0.0.1:1")
        found = invoke("connect", "envoy", *more, *flags, agent=agent)
        return json.loads(agent.bodies[0]) if agent.bodies else {}, found

    def test_register(self) -> None:
        """A gateway can be registered first, with its addresses and a check."""
        here, there = "127.0.0.1", "192.0.2.1"
        sent, found = self.registered(f"-address={here}:8443", f"-wan-address={there}")
        self.assertEqual((found.status, found.err, json.loads(found.out)["node"]["id"]), (0, "", "g"))
        check = {"Name": "mesh-gateway listening", "TCP": f"{here}:8443", "Interval": "10s"}
        expected = {
            "Kind": "mesh-gateway",
            "Name": "g",
            "ID": "g",
            "Address": here,
            "Port": 8443,
            "TaggedAddresses": {"lan": {"Address": here, "Port": 8443}, "wan": {"Address": there, "Port": 443}},
            "Proxy": {"Config": {}},
            "Check": {**check, "DeregisterCriticalServiceAfter": "6h"},
        }
        self.assertEqual(sent, expected)
        template = """{{ GetAllInterfaces | include "address" "127.0.0.1" | attr "address" }}:8444"""
        sent, _ = self.registered(f"-address={template}", f"-wan-address={here}:8445")
        self.assertEqual((sent["Address"], sent["Port"]), (here, 8444))
        config = {"envoy_gateway_no_default_bind": True, "envoy_gateway_bind_tagged_addresses": True}
        self.assertEqual(sent["Proxy"], {"Config": config})
        sent, _ = self.registered(f"-address={there}:8443", "-bind-address=all=0.0.0.0:8443")
        bound = {"all": {"Address": "0.0.0.0", "Port": 8443}}
        self.assertEqual(sent["Proxy"]["Config"]["envoy_gateway_bind_addresses"], bound)

    def test_notRegistered(self) -> None:
        """Addresses at which Envoy cannot listen, and templates that are not understood, are errors."""
        for flag, words in (
            ("-address=192.0.2.1:8443", "-address: 192.0.2.1 is not an address of this machine"),
            ("-address={{ Nothing }}:8443", "-address: "),
            ("-wan-address=a:b", "-wan-address: address a:b: invalid port"),
            ("-bind-address=all=127.0.0.1", "-bind-address: address 127.0.0.1: missing port"),
            ("-gateway=", "-register is only for gateways"),
        ):
            sent, found = self.registered(flag)
            self.assertEqual((sent, found.status, words in found.err), ({}, 1, True), found.err)

    def test_metricReceivers(self) -> None:
        """Metrics are sent to addresses that may come from the environment."""
        proxy = {
            "Kind": "connect-proxy",
            "Service": "x",
            "Proxy": {"Config": {"envoy_statsd_url": "$STATS", "envoy_dogstatsd_url": "udp://${HOST_IP}:8125"}},
        }
        flags = ("-proxy-id=p", "-bootstrap", "-grpc-addr=127.0.0.1:1")
        found = self.envoy(*flags, proxy=proxy, environment={"STATS": "udp://127.0.0.3:1", "HOST_IP": "127.0.0.4"})
        self.assertEqual((found.status, found.err), (0, ""))
        sinks = [sink["typed_config"]["address"]["socket_address"] for sink in json.loads(found.out)["stats_sinks"]]
        self.assertEqual(
            sinks, [{"address": "127.0.0.3", "port_value": 1}, {"address": "127.0.0.4", "port_value": 8125}]
        )

    def test_invalidMetricAddress(self) -> None:
        """An invalid address for metrics is reported, and Envoy starts without it."""
        config = {"envoy_prometheus_bind_addr": "9102", "envoy_statsd_url": "udp://127.0.0.3:1"}
        proxy = {"Kind": "connect-proxy", "Service": "x", "Proxy": {"Config": config}}
        result = self.envoy("-proxy-id=p", "-bootstrap", "-grpc-addr=127.0.0.1:1", proxy=proxy)
        self.assertEqual(result.status, 0)
        self.assertIn("envoy_prometheus_bind_addr", result.err)
        bootstrap = json.loads(result.out)
        self.assertEqual((len(bootstrap["stats_sinks"]), bootstrap["static_resources"]["listeners"]), (1, []))

    def test_tls(self) -> None:
        """With the authority, Envoy verifies the agent, at the port with TLS."""
        path = self.mktemp()
        text = "-----BEGIN CERTIFICATE-----\nAA==\n-----END CERTIFICATE-----\n"
        with open(path, "w", encoding="ascii") as file:
            file.write(text)
        flags = ("-proxy-id=p", "-bootstrap", f"-grpc-ca-file={path}", "-http-addr=127.0.0.1:8500")
        found = self.envoy(*flags, tls=8509)
        self.assertEqual((found.status, found.err), (0, ""))
        (cluster,) = json.loads(found.out)["static_resources"]["clusters"]
        context = cluster["transport_socket"]["typed_config"]["common_tls_context"]
        self.assertEqual(context, {"validation_context": {"trusted_ca": {"inline_string": text}}})
        self.assertIn('"port_value": 8509', json.dumps(cluster))
        self.assertIn("has no TLS for Envoys", self.envoy(*flags).err)

    def test_run(self) -> None:
        """Envoy replaces the process. Its configuration is neither in a file nor in an argument."""
        ran: list[Any] = []

        def become(program: str, words: list[str], environment: dict[str, str]) -> None:
            with open(words[2], encoding="utf-8") as file:
                ran.append((program, words[1], json.load(file)["node"]["id"], words[3:]))

        with patch("os.execvpe", become):
            self.envoy("-proxy-id=p", "-envoy-binary=/opt/envoy", "--", "-l", "debug")
        self.assertEqual(ran, [("/opt/envoy", "--config-path", "p", ["-l", "debug"])])

    def test_mistakes(self) -> None:
        """Wrong flags and registrations are errors."""
        for flags, more, words in (
            ((), {}, "No proxy ID specified"),
            (("-proxy-id=p",), {"port": -1}, "its configuration needs ports.grpc"),
            (("-proxy-id=p",), {"proxy": {"Kind": ""}}, "p is not the registration of a proxy"),
            (("-proxy-id=other",), {}, "Error asking for the proxy other"),
            (("-proxy-id=p", "-grpc-addr=https://x:1"), {}, "this needs -grpc-ca-file"),
            (("-proxy-id=p",), {"port": -1, "tls": 8503}, "only with TLS: this needs -grpc-ca-file"),
            (("-proxy-id=p", "-grpc-ca-file=/dev/null"), {}, "there is no certificate in this file"),
            (("-proxy-id=p", "-grpc-ca-file=/no/file"), {}, "-grpc-ca-file /no/file: no such file"),
            (("-proxy-id=p", "-grpc-addr=x"), {}, "-grpc-addr: address x: missing port"),
            (("-proxy-id=p", "-admin-bind=no..name:1"), {}, "-admin-bind: no..name: "),
            (("-proxy-id=p", "-envoy-binary=/no/envoy"), {}, "Cannot run /no/envoy: no such file or directory"),
        ):
            found = self.envoy(*flags, **more)  # type: ignore[arg-type]  # of several kinds
            self.assertEqual((found.status, words in found.err), (1, True), found.err)
