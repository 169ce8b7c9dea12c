"""C{txconsul connect envoy}, without running Envoy. tests/mesh/test_bootstrap.py runs it."""

import json
import os
import threading
from pathlib import Path
from subprocess import CompletedProcess
from typing import Any
from unittest.mock import patch

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import FakeAgent, Outcome, answer, invoke
from tests.waiting import DEADLINE_SECONDS
from txconsul.cli.commands.mesh import pipe_bootstrap

CERTIFICATE = "-----BEGIN CERTIFICATE-----\nAA==\n-----END CERTIFICATE-----\n"


def metadata(admin: str) -> dict[str, str]:
    """Return the metadata of an Envoy whose admin interface has this address."""
    return {"namespace": "default", "partition": "default", "admin_address": admin}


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
            self.assertEqual(made["node"], {"id": "p", "cluster": "web", "metadata": metadata("127.0.0.1:19001")})
            self.assertEqual(made["admin"]["address"]["socket_address"]["port_value"], 19001)
            (cluster,) = made["static_resources"]["clusters"]
            self.assertEqual(
                cluster["load_assignment"]["endpoints"][0]["lb_endpoints"][0]["endpoint"]["address"], place
            )
            (secret,) = made["static_resources"]["secrets"]
            self.assertEqual(secret["generic_secret"], {"secret": {"inline_string": "secret"}})
            self.assertNotIn("initial_metadata", made["dynamic_resources"]["ads_config"]["grpc_services"][0])

    def test_version(self) -> None:
        """
        An Envoy older than 1.34 gets its token as metadata, with a warning that it shows the token. C{-envoy-version}
        overrides the detected version, and C{-ignore-envoy-compatibility} skips the check.
        """
        has_metadata = []

        def become(program: str, words: list[str], environment: dict[str, str]) -> None:
            has_metadata.append("initial_metadata" in Path(words[2]).read_text(encoding="utf-8"))

        for version, flags, is_old in (
            ("1.33.2", (), True),
            ("1.34.0-dev", (), False),
            ("unknown", (), False),
            ("1.40.2", ("-envoy-version=1.9",), True),
            ("1.33.2", ("-ignore-envoy-compatibility",), False),
        ):
            done = CompletedProcess([], 0, f"\n/opt/1.2/envoy  version: b2d89e/{version}/Clean/RELEASE\n".encode())
            with patch("os.execvpe", become), patch("subprocess.run", return_value=done):
                outcome = self.envoy("-proxy-id=p", "-token=secret", *flags)
            self.assertEqual((has_metadata.pop(), "shows its token" in outcome.err), (is_old, is_old), version)
        self.assertIn("is not a version", self.envoy("-proxy-id=p", "-token=a", "-bootstrap", "-envoy-version=x").err)

    def test_nomad(self) -> None:
        """
        With the flags that Nomad uses, the bootstrap configuration has the relative socket path, the admin address, and
        the proxy's stats tags and Prometheus listener.
        """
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
        """
        C{-gateway} finds the agent's only gateway of that kind, and fails if there is none or several and no ID is
        given. An ingress gateway gets a readiness listener at C{-address}.
        """
        gateway = {"Kind": "ingress-gateway", "Service": "in"}
        services = {"p": gateway, "q": {"Kind": "mesh-gateway"}, "r": {"Kind": "mesh-gateway"}}
        flags = ("-bootstrap", "-address=127.0.0.1:19100", "-grpc-addr=127.0.0.1:1")
        found = self.envoy("-gateway=ingress", *flags, proxy=gateway, services=services)
        self.assertEqual((found.status, found.err), (0, ""))
        made = json.loads(found.out)
        self.assertEqual(made["node"], {"id": "p", "cluster": "in", "metadata": metadata("127.0.0.1:19000")})
        (ready,) = made["static_resources"]["listeners"]
        self.assertEqual(ready["address"], {"socket_address": {"address": "127.0.0.1", "port_value": 19100}})
        named = self.envoy("-gateway=mesh", *flags, services=services, environment={"CONNECT_PROXY_ID": "p"})
        self.assertEqual(json.loads(named.out)["node"]["id"], "p")
        for kind, words in (
            ("terminating", "No terminating-gateway registered"),
            ("mesh", "one of the following IDs: q, r"),
            ("other", "-gateway must be one of api, ingress, mesh, terminating, not other"),
        ):
            self.assertIn(words, self.envoy(f"-gateway={kind}", services=services).err)

    def registered(self, *flags: str, kind: str = "mesh-gateway") -> tuple[dict[str, Any], Outcome]:
        """Register a gateway. @return: what the agent gets, and the outcome."""
        agent = FakeAgent(
            {
                "PUT /v1/agent/service/register": answer(),
                "GET /v1/agent/service/g": answer(json.dumps({"Kind": kind, "Service": "g"})),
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
            "TaggedAddresses": {"lan": {"Address": here, "Port": 8443}, "wan": {"Address": there, "Port": 8443}},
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

    def test_kindsOfGateways(self) -> None:
        """
        C{-expose-servers} marks a registered mesh gateway for WAN federation. An API gateway is registered without a
        check, and an ingress gateway with a check of its readiness listener.
        """
        sent, _ = self.registered("-gateway=", "-mesh-gateway", "-expose-servers")
        self.assertEqual((sent["Kind"], sent["Meta"]), ("mesh-gateway", {"consul-wan-federation": "1"}))
        sent, found = self.registered("-gateway=api")
        self.assertEqual((found.status, sent["Kind"], "Check" in sent), (0, "api-gateway", False))
        sent, found = self.registered("-gateway=ingress", kind="ingress-gateway")
        (ready,) = json.loads(found.out)["static_resources"]["listeners"]
        self.assertEqual(sent["Check"]["TCP"], "{address}:{port_value}".format(**ready["address"]["socket_address"]))

    def test_notRegistered(self) -> None:
        """Addresses at which Envoy cannot listen, and templates that are not understood, are errors."""
        for flag, words in (
            ("-address=192.0.2.1:8443", "-address: 192.0.2.1 is not an address of this machine"),
            ("-address={{ Nothing }}:8443", "-address: "),
            ("-wan-address=a:b", "-wan-address: address a:b: invalid port"),
            ("-bind-address=all=127.0.0.1:x", "-bind-address: address 127.0.0.1:x: invalid port"),
            ("-mesh-gateway", "cannot be used alongside the gateway flag"),
            ("-prometheus-cert-file=c", "Must provide a CA"),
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
        """
        With C{-grpc-ca-file}, Envoy connects to the agent's TLS port and trusts that certificate. If the agent has no
        such port, the command says so.
        """
        path = self.mktemp()
        with open(path, "w", encoding="ascii") as file:
            file.write(CERTIFICATE)
        flags = ("-proxy-id=p", "-bootstrap", f"-grpc-ca-file={path}", "-http-addr=127.0.0.1:8500")
        found = self.envoy(*flags, tls=8509)
        self.assertEqual((found.status, found.err), (0, ""))
        (cluster,) = json.loads(found.out)["static_resources"]["clusters"]
        context = cluster["transport_socket"]["typed_config"]["common_tls_context"]
        self.assertEqual(context, {"validation_context": {"trusted_ca": {"inline_string": CERTIFICATE}}})
        self.assertIn('"port_value": 8509', json.dumps(cluster))
        self.assertIn("has no TLS for Envoys", self.envoy(*flags).err)

    def test_run(self) -> None:
        """
        The command replaces itself with Envoy, which can read even a large configuration from C{--config-path}.
        C{--disable-hot-restart} is added unless C{--restart-epoch} is given, and C{--drain-strategy} unless it is.
        """
        ran: list[Any] = []

        def become(program: str, words: list[str], environment: dict[str, str]) -> None:
            with open(words[2], encoding="utf-8") as file:
                ran.append((program, words[1], json.load(file)["node"]["id"], words[3:]))

        large = {"envoy_extra_static_clusters_json": json.dumps({"name": "x" * 200_000})}
        proxy = {**self.PROXY, "Service": "x", "Proxy": {"Config": large}}
        for given, added in (
            (["-l", "debug"], ["--disable-hot-restart", "--drain-strategy", "immediate"]),
            (["--restart-epoch", "1"], ["--drain-strategy", "immediate"]),
            (["--drain-strategy", "gradual"], ["--disable-hot-restart"]),
            (["--drain-strategy gradual"], ["--disable-hot-restart"]),
        ):
            with patch("os.execvpe", become):
                self.envoy("-proxy-id=p", "-envoy-binary=/opt/envoy", "--", *given, proxy=proxy)
            self.assertEqual(ran.pop(), ("/opt/envoy", "--config-path", "p", added + given))

    def test_environment(self) -> None:
        """Envoy gets no variable that has a token or names its file, whichever token the command uses."""
        file = self.mktemp()
        used, unused = "11111111-aaaa-4aaa-8aaa-111111111111", "22222222-aaaa-4aaa-8aaa-222222222222"
        with open(file, "w", encoding="utf-8") as opened:
            opened.write(f"{used}\n")
        kept = {"HOME": "/root", "CONSUL_HTTP_ADDR": "127.0.0.1:8500", "API_TOKEN": "other", "EMPTY": ""}
        secret = {"CONSUL_HTTP_TOKEN": unused, "CONSUL_HTTP_TOKEN_FILE": file, "CONSUL_TOKEN": "root"}
        secret |= {"CONSUL_HTTP_AUTH": "a:b", "A": f"Bearer {used}", "B": unused, "C": file, "D": "root"}
        gateway = {"Kind": "mesh-gateway", "Service": "x"}
        for flags, proxy in (
            ((f"-token-file={file}",), gateway),
            ((f"-token={used}", "--", "--restart-epoch", "1"), self.PROXY),
        ):
            with patch("os.execvpe") as execute:
                self.envoy("-proxy-id=p", *flags, proxy=proxy, environment=kept | secret)
            self.assertEqual(execute.call_args.args[2], kept)
        proxy = {**gateway, "Proxy": {"Config": {"envoy_statsd_url": "$CONSUL_HTTP_TOKEN"}}}
        outcome = self.envoy("-proxy-id=p", "-bootstrap", proxy=proxy, environment=secret)
        self.assertEqual(("envoy_statsd_url" in outcome.err, unused in outcome.err), (True, False))

    def test_runWithoutLogFile(self) -> None:
        """If the access log's file cannot be opened, the admin interface gets no access log, and a warning says so."""
        has_log = []

        def become(program: str, words: list[str], environment: dict[str, str]) -> None:
            with open(words[2], encoding="utf-8") as file:
                has_log.append("access_log" in json.load(file)["admin"])

        for path in (self.mktemp(), f"{self.mktemp()}/below", "."):
            logs = {"Enabled": True, "Type": "file", "Path": path}
            with patch("os.execvpe", become):
                result = self.envoy("-proxy-id=p", proxy={**self.PROXY, "Service": "x", "Proxy": {"AccessLogs": logs}})
            self.assertEqual("starts without access logs" in result.err, not has_log[-1])
        self.assertEqual(has_log, [True, False, False])

    def test_mistakes(self) -> None:
        """Wrong flags and registrations are errors."""
        for flags, more, words in (
            ((), {}, "No proxy ID specified"),
            (("-proxy-id=p",), {"port": -1}, "its configuration needs ports.grpc"),
            (("-proxy-id=p",), {"proxy": {"Kind": ""}}, "p is not the registration of a proxy"),
            (("-node-name=n",), {}, "'-node-name' requires '-proxy-id'"),
            (("-node-name=n", "-proxy-id=p", "-gateway=mesh", "-register"), {}, "cannot be used with '-node-name'"),
            (("-gateway=api", "-expose-servers"), {}, "can only be used for mesh gateways"),
            (("-gateway=mesh", "-expose-servers"), {}, "'-expose-servers' requires '-register'"),
            (("-proxy-id=p", "-prometheus-scrape-path=m"), {}, "must start with /"),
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


class SettingsTests(SynchronousTestCase):
    """The settings and flags that shape the bootstrap configuration."""

    def run_command(self, *flags: str, logs: object = None, **config: object) -> Outcome:
        """Print the configuration for a proxy with these settings."""
        proxy = {"DestinationServiceName": "web", "Config": config, "AccessLogs": logs}
        registration = {"Kind": "connect-proxy", "Datacenter": "dc1", "Proxy": proxy}
        listing = {"Node": {"Datacenter": "dc2"}, "Services": [registration]}
        query = "?filter=ID+%3D%3D+%22p%22&merge-central-config="
        answers = {
            "GET /v1/agent/service/p": answer(json.dumps(registration)),
            f"GET /v1/catalog/node-services/pod{query}": answer(json.dumps(listing)),
            f"GET /v1/catalog/node-services/none{query}": answer("null"),
        }
        flags = ("-proxy-id=p", "-bootstrap", "-grpc-addr=127.0.0.1:1", "-admin-bind=127.0.0.1:2", *flags)
        return invoke("connect", "envoy", *flags, agent=FakeAgent(answers))

    def bootstrap(self, *flags: str, warning: str = "", **config: object) -> dict[str, Any]:
        """The configuration, from a command that succeeds with this warning, or with none."""
        outcome = self.run_command(*flags, **config)
        self.assertEqual((outcome.status, bool(outcome.err)), (0, bool(warning)), outcome.err)
        self.assertIn(warning, outcome.err)
        return json.loads(outcome.out)

    def test_severalObjects(self) -> None:
        """
        A JSON setting may have several objects, separated by commas. A user's cluster named C{self_admin} replaces the
        generated one.
        """
        clusters = '{"name": "a"}, {"name": "self_admin"}'
        made = self.bootstrap(envoy_extra_static_clusters_json=clusters, envoy_stats_bind_addr="127.0.0.1:3")
        self.assertEqual(made["static_resources"]["clusters"][1:], [{"name": "a"}, {"name": "self_admin"}])

    def test_adminAddress(self) -> None:
        """The metadata has the address of the admin interface, also that of a template. A warning says if it cannot."""
        self.assertEqual(self.bootstrap("-admin-bind=unix:///a")["node"]["metadata"], metadata("unix:///a"))
        self.bootstrap("-admin-bind=127.0.0.1:0", warning="Use another port than 0")
        template = {"node": {}, "admin": {"address": {"socket_address": {"address": "::1", "port_value": "7"}}}}
        made = self.bootstrap(envoy_bootstrap_json_tpl=json.dumps(template))
        self.assertEqual(made["node"], {"metadata": {"admin_address": "[::1]:7"}})
        self.bootstrap(envoy_bootstrap_json_tpl='{"admin": {"address": 1}}', warning="admin interface is unknown")

    def test_invalid(self) -> None:
        """
        An invalid JSON or template setting makes the command fail without output, and the error names the setting and
        the fault.
        """
        for name, value, message in (
            ("envoy_extra_static_clusters_json", '{\n"name" }', "invalid JSON in line 2"),
            ("envoy_extra_static_listeners_json", "[{}]", "expected JSON objects, without brackets"),
            ("envoy_extra_stats_sinks_json", {"name": "x"}, "expected a string"),
            ("envoy_stats_config_json", "[" * 100_000, "invalid JSON"),
            ("envoy_tracing_json", "{}, {}", "expected one JSON object"),
            ("envoy_bootstrap_json_tpl", "{{ .Nothing }}", "can't evaluate field Nothing"),
            ("envoy_bootstrap_json_tpl", "{{ if .Token }}", "{{if}} without {{end}}"),
            ("envoy_bootstrap_json_tpl", "{{ .ProxyID }}", "the result is invalid JSON"),
            ("envoy_bootstrap_json_tpl", "[]", "the result is no JSON object"),
        ):
            outcome = self.run_command(**{name: value})
            self.assertEqual((outcome.status, outcome.out), (1, b""))
            self.assertIn(f"{name}: {message}", outcome.err)

    def test_ignored(self) -> None:
        """A setting or flag without effect leaves the bootstrap configuration unchanged, and is named in a warning."""
        plain = self.bootstrap()
        for name, value in (
            ("envoy_telemetry_collector_bind_socket_dir", "/run"),
            ("envoy_stats_flush_interval", "5m"),
            ("envoy_stats_flush_interval", 10),
        ):
            self.assertEqual(self.bootstrap(warning=name, **{name: value}), plain)
        self.assertEqual(self.bootstrap("-prometheus-scrape-path=/m", warning="-prometheus-"), plain)
        self.assertEqual(self.bootstrap("-envoy-ready-bind-port=1", warning="-envoy-ready-bind-address"), plain)
        made = self.bootstrap(warning="envoy_stats_tags", envoy_stats_tags="a", envoy_stats_config_json="{}")
        self.assertEqual(made["stats_config"], {})

    def test_flushInterval(self) -> None:
        """C{envoy_stats_flush_interval} is converted to seconds, the only unit that Envoy accepts."""
        for written, seconds in (("10s", "10s"), ("1m40s", "100s"), ("1ms", "0.001s")):
            self.assertEqual(self.bootstrap(envoy_stats_flush_interval=written)["stats_flush_interval"], seconds)

    def test_templateStrings(self) -> None:
        """A token with quotation marks stays one JSON string when a bootstrap template inserts it."""
        template = '{"token": "{{.Token}}", "listeners": [{{.StaticListenersJSON}}]}'
        made = self.bootstrap(
            '-token=a", "b', envoy_bootstrap_json_tpl=template, envoy_extra_static_listeners_json="{}"
        )
        self.assertEqual(made, {"token": 'a", "b', "listeners": [{}]})

    def test_deprecatedTags(self) -> None:
        """
        C{-omit-deprecated-tags} leaves out the stats tag C{consul.service}, and keeps C{consul.destination.service}.
        """
        for flags, expected in (((), True), (("-omit-deprecated-tags",), False)):
            names = [tag["tag_name"] for tag in self.bootstrap(*flags)["stats_config"]["stats_tags"]]
            self.assertEqual(("consul.service" in names, "consul.destination.service" in names), (expected, True))

    def test_accessLogs(self) -> None:
        """
        The admin interface uses the proxy's access logs if they are enabled, and C{-admin-access-log-path} is then
        ignored with a warning.
        """
        logs = {"Enabled": True, "Type": "file", "Path": "/log"}
        made = self.bootstrap("-admin-access-log-path=/old", logs=logs, warning="-admin-access-log-path is ignored")
        (logger,) = (one["typed_config"] for one in made["admin"]["access_log"])
        self.assertEqual((logger["path"], logger["log_format"]["json_format"]["method"]), ("/log", "%REQ(:METHOD)%"))
        made = self.bootstrap(logs={"Enabled": True, "Type": "stderr", "JSONFormat": '{"a": "b"}'})
        (logger,) = (one["typed_config"] for one in made["admin"]["access_log"])
        self.assertEqual(
            (logger["@type"][-15:], logger["log_format"]), ("StderrAccessLog", {"json_format": {"a": "b"}})
        )
        self.assertNotIn("access_log", self.bootstrap(logs={"Type": "stderr"})["admin"])

    def test_catalog(self) -> None:
        """With a node, the registration comes from the catalog, and Envoy names the node to the server."""
        made = self.bootstrap("-node-name=pod", envoy_stats_flush_interval="1s")
        self.assertEqual((made["node"]["metadata"]["node_name"], made["stats_flush_interval"]), ("pod", "1s"))
        self.assertIn(
            {"tag_name": "consul.source.datacenter", "fixed_value": "dc2"}, made["stats_config"]["stats_tags"]
        )
        self.assertIn('"p" not found on the node none', self.run_command("-node-name=none").err)

    def test_noCentralConfig(self) -> None:
        """
        With C{-no-central-config}, the proxy's settings are ignored, and a failed request for the proxy is only a
        warning.
        """
        self.assertEqual(self.bootstrap("-no-central-config", envoy_tracing_json="{"), self.bootstrap())
        made = self.bootstrap("-no-central-config", "-proxy-id=q", warning="Error asking for the proxy q")
        self.assertEqual((made["node"]["id"], made["node"]["cluster"]), ("q", "q"))

    def test_logging(self) -> None:
        """C{-enable-config-gen-logging} writes debug lines without the token, and does not change the configuration."""
        outcome = self.run_command("-enable-config-gen-logging", "-token=secret")
        self.assertEqual(json.loads(outcome.out), self.bootstrap("-token=secret"))
        self.assertEqual(("[DEBUG]" in outcome.err, "secret" in outcome.err), (True, False))

    def test_authorities(self) -> None:
        """
        Envoy trusts the certificates in a CA folder, and gets none of its private keys. C{-ca-path} applies to gRPC
        only with an C{https} address, and an C{http} address turns TLS off with a warning.
        """
        folder = Path(self.mktemp())
        folder.mkdir(parents=True)
        (folder / "a.pem").write_text(CERTIFICATE)
        (folder / "b.pem").write_text(f"-----BEGIN PRIVATE KEY-----\nBB==\n-----END PRIVATE KEY-----\n{CERTIFICATE}")
        for flags in ([f"-grpc-ca-path={folder}"], [f"-ca-path={folder}", "-grpc-addr=https://127.0.0.1:1"]):
            (cluster,) = self.bootstrap(*flags)["static_resources"]["clusters"]
            context = cluster["transport_socket"]["typed_config"]["common_tls_context"]
            self.assertEqual(context["validation_context"]["trusted_ca"], {"inline_string": CERTIFICATE * 2})
        plain = self.bootstrap()
        self.assertEqual(self.bootstrap(f"-ca-path={folder}"), plain)
        flags = [f"-grpc-ca-path={folder}", "-grpc-addr=http://127.0.0.1:1"]
        self.assertEqual(self.bootstrap(*flags, warning="without TLS"), plain)
        flags = [f"-prometheus-ca-path={folder}", "-prometheus-cert-file=c", "-prometheus-key-file=k"]
        secrets = self.bootstrap(*flags, envoy_prometheus_bind_addr="127.0.0.1:3")["static_resources"]["secrets"]
        self.assertEqual(secrets[1]["validation_context"]["trusted_ca"], {"inline_string": CERTIFICATE * 2})


class PipeTests(SynchronousTestCase):
    """C{txconsul connect envoy pipe-bootstrap}."""

    def setUp(self) -> None:
        """A named pipe."""
        self.pipe = Path(self.mktemp())
        os.mkfifo(self.pipe)

    def copy(self, seconds: float = DEADLINE_SECONDS) -> Outcome:
        """Run the command with more data than a pipe holds."""
        self.patch(pipe_bootstrap, "_TIMEOUT_SECONDS", seconds)
        return invoke("connect", "envoy", "pipe-bootstrap", str(self.pipe), stdin=b"x" * 2_000_000)

    def test_copied(self) -> None:
        """The reader gets everything, and the pipe is removed."""
        read = []
        reader = threading.Thread(target=lambda: read.append(len(self.pipe.read_bytes())), daemon=True)
        reader.start()
        outcome = self.copy()
        reader.join(DEADLINE_SECONDS)
        self.assertEqual((outcome.status, read, self.pipe.exists()), (0, [2_000_000], False))

    def test_notRead(self) -> None:
        """C{pipe-bootstrap} exits with status 99 and removes the pipe if nobody reads it in time."""
        self.addCleanup(os.close, os.open(self.pipe, os.O_RDONLY | os.O_NONBLOCK))
        self.assertEqual((self.copy(0).status, self.pipe.exists()), (99, False))

    def test_ordinaryFile(self) -> None:
        """An ordinary file in place of the pipe is neither written nor removed."""
        self.pipe.unlink()
        self.pipe.write_text("data")
        self.assertEqual((self.copy().status, self.pipe.read_text()), (1, "data"))
