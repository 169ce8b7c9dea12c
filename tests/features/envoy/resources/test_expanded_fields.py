"""
Without C{mesh:write}, no text reaches a place that Envoy expands or opens.

A token that may write all services and intentions puts a marker into each text of each config entry and of a proxy's
registration. The write is refused, or the marker arrives only at places that Envoy takes literally.
"""

import json
from collections.abc import Iterator
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.envoys import ANONYMOUS
from tests.agent.cluster.memory_mesh import ACL, MeshTestCase
from tests.cli.invoking import FakeAgent, answer, invoke
from tests.features.envoy.resources.envoy import Envoy
from tests.features.envoy.resources.example_entries import BASE, EXAMPLES, SERVICES, WEB, Entry
from tests.features.envoy.resources.record_fields import Field, fields_of, object_at, places
from txconsul.api.methods.mesh import envoy_customizations
from txconsul.connect.envoy_variables import is_harmless, is_harmless_json
from txconsul.connect.proxies import proxy_config
from txconsul.features.envoy.xds_stream import PENDING_SECONDS
from txconsul.records.catalog.services import ConnectProxyConfig
from txconsul.records.config_entry.kinds import KINDS

VARIABLE = "%ENVIRONMENT(MARKER)%"
#: In the forms that fields accept: any text, a path, and JSON.
MARKERS = (VARIABLE, f"/{VARIABLE}", json.dumps({"a": VARIABLE}))
#: The value of the variable for C{connect envoy}.
ADDRESS = "127.77.77.77"
#: The ends of the paths in Envoy's messages that have plain text.
LITERAL = (
    *("name", "cluster", "cluster_name", "alt_stat_name", "stat_prefix", "route_config_name", "domains", "sni"),
    *("exact", "prefix", "suffix", "contains", "regex", "match.path", "prefix_rewrite", "cookie.path", "header_name"),
    *("header.key", "request_headers_to_remove", "response_headers_to_remove", "metadata.path.key", "clusters"),
    *("socket_address.address", "node.id", "tag_name", "fixed_value"),
    "pipe.path",  # a Unix socket of the proxy's own service, which is no more than its port
)
RULES = 'service_prefix "" { policy = "write" intentions = "write" } node_prefix "" { policy = "write" }'
#: Valid settings of a proxy, in which each field can have an effect.
_UPSTREAM = {"DestinationName": "db", "LocalBindPort": 9000}
PROXIES: list[Entry] = [
    {
        "AccessLogs": {"Enabled": True},
        "Expose": {"Paths": [{"Path": "/a", "ListenerPort": 21500, "LocalPathPort": 80}]},
        "Upstreams": [_UPSTREAM],
    },
    {
        "AccessLogs": {"Enabled": True, "Type": "file"},
        "Upstreams": [{"DestinationName": "db", "LocalBindSocketPath": "/a"}],
    },
]


def marked_places(value: Any, path: str = "") -> Iterator[str]:
    """Yield the paths of the texts with a marker, except the literal ones."""
    if isinstance(value, dict | list):
        for key, item in value.items() if isinstance(value, dict) else [(None, item) for item in value]:
            yield from marked_places(item, path if key is None else f"{path}.{key}")
    elif ADDRESS in str(value) or ("MARKER" in str(value) and not path.endswith(tuple(f".{end}" for end in LITERAL))):
        yield path


def marked(example: Entry, field: Field) -> Iterator[list[Entry]]:
    """Yield for each place of a text the example with each marker there."""
    name, container = field.steps[-1]
    for place in places(example, field.steps) if str in field.types else ():
        copies = [json.loads(json.dumps(example)) for _ in MARKERS]
        for copy, marker in zip(copies, MARKERS, strict=True):
            value = {dict: {"x-marked": marker, "x-MARKER": "a"}, tuple: [marker]}.get(container, marker)
            object_at(copy, place)[name] = value
        yield copies


@slow
class MarkerTests(MeshTestCase):
    """Requests without a token have the permissions of L{RULES}."""

    def setUp(self) -> None:
        """Write what the examples refer to, and connect a sidecar."""
        self.start(acl=ACL)
        self.ask("PUT", "acl/policy", {"Name": "services", "Rules": RULES})
        self.ask("PUT", f"acl/token/{ANONYMOUS}", {"Policies": [{"Name": "services"}]})
        for entry in BASE:
            self.ask("PUT", "config", entry)
        for service in SERVICES:
            self.ask("PUT", "agent/service/register", service)
        self.envoy: Envoy = self.connect(WEB)[0]

    def is_accepted(self, path: str, body: Entry) -> bool:
        """Write without a token, and wait for the effect."""
        if self.cluster["client1"].ask("PUT", f"/v1/{path}", body).status != 200:
            return False
        self.cluster.advance(PENDING_SECONDS + 1)
        return True

    def leaks_of_entries(self, *kinds: str) -> set[str]:
        """Return the fields whose markers reach other places than literal ones."""
        leaks = set()
        for kind in kinds:
            left = [*fields_of(KINDS[kind])]
            for example in ({"Kind": kind, **one} for one in EXAMPLES[kind][1]):
                for field in [*left]:
                    for entries in marked(example, field):
                        if any(self.is_accepted("config", entry) for entry in entries):
                            left.remove(field)
                            leaks |= {field.path for _ in marked_places(self.envoy.has)}
                            break
            self.cluster["client1"].ask("DELETE", f"/v1/config/{kind}/db")
        return leaks

    def registers(self, proxy: Entry) -> bool:
        """Register the sidecar with these settings."""
        service = {"Name": "web", "Port": 80, "Connect": {"SidecarService": {"Proxy": proxy}}}
        return self.is_accepted("agent/service/register", service)

    def bootstrap(self) -> Any:
        """Return the bootstrap configuration of the sidecar; None if it is invalid."""
        agent = FakeAgent({f"GET /v1/agent/service/{WEB}": answer(self.ask("GET", f"agent/service/{WEB}").text)})
        flags = (f"-proxy-id={WEB}", "-bootstrap", "-grpc-addr=127.0.0.1:1", "-admin-bind=127.0.0.1:2")
        outcome = invoke("connect", "envoy", *flags, agent=agent, environment={"MARKER": f"{ADDRESS}:1"})
        return json.loads(outcome.out or "null")

    def leaks_of_registrations(self) -> set[str]:
        """Likewise for the fields of a proxy, and for the keys of its C{Config} and that of an upstream."""
        keys = {*proxy_config._USED_ELSEWHERE}
        read = proxy_config._Reader.read_restriction
        self.patch(proxy_config._Reader, "read_restriction", lambda *given: keys.add(given[1]) or read(*given))
        proxy_config.proxy_settings({}), proxy_config.upstream_settings({})
        tries = [
            (field.path, proxies)
            for field in fields_of(ConnectProxyConfig)
            for example in PROXIES
            for proxies in marked(example, field)
        ]
        for key in sorted(keys):
            configs = [{key: VARIABLE}, *([{key: "$MARKER"}] if key in proxy_config._USED_ELSEWHERE else ())]
            tries += [(key, [{"Config": one, "Upstreams": [{**_UPSTREAM, "Config": one}]}]) for one in configs]
        return {
            name
            for name, proxies in tries
            for proxy in proxies
            if self.registers(proxy) and any(marked_places([self.envoy.has, self.bootstrap()]))
        }

    def test_entries(self) -> None:
        """
        A token with only service permissions cannot get a variable into any place that Envoy expands, through any
        config entry that it may write. Entries that need C{mesh} or C{operator} permission are refused.
        """
        own = [kind for kind, record in KINDS.items() if record.WRITE not in ("mesh", "operator")]
        for kind in EXAMPLES.keys() - own:
            self.assertFalse(self.is_accepted("config", {"Kind": kind, **EXAMPLES[kind][1][0]}), kind)
        self.assertEqual(self.leaks_of_entries(*own), set())

    def test_registrations(self) -> None:
        """
        A token with only service permissions cannot get a variable into any place that Envoy expands, through any
        setting of a proxy's registration.
        """
        self.assertTrue(all(map(self.registers, PROXIES)))
        self.assertEqual(self.leaks_of_registrations(), set())

    def test_findsLeaks(self) -> None:
        """
        If the check for harmless variables is disabled, these tests' search reports the four header fields of a
        splitter as leaks.
        """
        self.patch(envoy_customizations, "is_harmless", lambda text: True)
        fields = {f"Splits.{way}Headers.{verb}" for way in ("Request", "Response") for verb in ("Add", "Set")}
        self.assertEqual(self.leaks_of_entries("service-splitter"), fields)


class VariableTests(SynchronousTestCase):
    """Which texts are harmless."""

    def test_texts(self) -> None:
        """
        C{is_harmless} accepts plain text, escaped percent signs and listed Envoy variables. Variables such as
        C{ENVIRONMENT} or C{FILE_CONTENT}, unknown or hidden ones, and a lone percent sign are not harmless.
        """
        for text in ("a", "5%%", "%%ENVIRONMENT(A)%%", "%REQ(a?b):9%-%HOSTNAME%", "%START_TIME(%s.%3f)%"):
            self.assertTrue(is_harmless(text), text)
        for text in (
            *(f"%{name}(a)%" for name in ("ENVIRONMENT", "FILE_CONTENT", "SECRET", "CEL", "FILTER_STATE", "NEW")),
            *(f"{before}{VARIABLE}" for before in ("%%", "%PROTOCOL%", "%REQ(a)%", "%REQ(", "%REQ(a)b)%", "\n")),
            '%COALESCE({"operators": [{"command": "ENVIRONMENT", "param": "A"}]})%',
            r'%%UPSTREAM_METADATA(["\u0025ENVIRONMENT(A)\u0025"])%%',
            "%",
        ):
            self.assertFalse(is_harmless(text), text)

    def test_json(self) -> None:
        """
        C{is_harmless_json} finds a harmful variable even if it is nested and written with escapes, is under a repeated
        key, or is in invalid JSON.
        """
        self.assertTrue(is_harmless_json('{"a": ["%PROTOCOL%", 1, {"b": "\\n"}]}'))
        for text in (
            r'{"a": [{"b": "\u0025ENVIRONMENT(A)\u0025"}]}',
            f'{{"a": "{VARIABLE}", "a": ""}}',
            f'{{"a": "{VARIABLE}",}}',
        ):
            self.assertFalse(is_harmless_json(text), text)
