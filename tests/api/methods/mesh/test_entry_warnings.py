"""The warnings about valid config entries, and their header."""

import json

from twisted.trial.unittest import SynchronousTestCase

from tests.api.http.asking import Asking
from txconsul.api.http.write_warnings import WARNING_BYTES_MAX, warning_line
from txconsul.api.methods.mesh.entry_warnings import WARNINGS_MAX, entry_warnings
from txconsul.basics.steps import finish
from txconsul.errors import InvalidRequest
from txconsul.records.codec.config_entry import entry_from


def gateway(*services):
    return {"Kind": "terminating-gateway", "Name": "out", "Services": [*services]}


def route(*matches):
    return {"Kind": "http-route", "Name": "r", "Rules": [{"Matches": [*matches]}]}


def warnings_of(fields):
    entry = entry_from(fields).normalize()
    entry.validate()
    return finish(entry_warnings(entry))


class EntryTests(SynchronousTestCase):
    def test_sniWithoutAuthority(self):
        """Of a gateway's services, only one with SNI and no CAFile has a warning."""
        services = [{"Name": "plain"}, {"Name": "db", "SNI": "d"}, {"Name": "tls", "SNI": "t", "CAFile": "ca"}]
        (warning,) = warnings_of(gateway(*services))
        self.assertIn('"db" has SNI but no CAFile', warning)

    def test_tlsLimitsForSomePorts(self):
        """
        An ingress or API gateway with a minimum TLS version gets no warning if at least one of its listeners uses TLS.
        """
        plain, limits = {"Port": 80, "Services": [{"Name": "a"}]}, {"TLSMinVersion": "TLSv1_3"}
        listeners = [plain, plain | {"Port": 443, "TLS": {"Enabled": True}}]
        ingress = {"Kind": "ingress-gateway", "Name": "in", "TLS": limits, "Listeners": listeners}
        plain = {"Name": "a", "Port": 80, "Protocol": "tcp"}
        listeners = [plain, plain | {"Name": "b", "Port": 443, "TLS": {"Certificates": [{"Name": "c"}]}}]
        api = {"Kind": "api-gateway", "Name": "api", "TLS": limits, "Listeners": listeners}
        self.assertEqual([*warnings_of(ingress), *warnings_of(api)], [])

    def test_matchWithoutValue(self):
        """A warning names each kind of match that needs a value and has none."""
        for field, kinds in (("Headers", ("exact", "prefix", "suffix", "regex")), ("Query", ("exact", "regex"))):
            for kind in kinds:
                (warning,) = warnings_of(route({}, {field: [{"Name": "key", "Match": kind}]}))
                self.assertIn(f'Rules[0].Matches[1].{field}[0] has no Value, so every value of "key"', warning)
        (warning,) = warnings_of(route({"Path": {"Match": "regex"}}))
        self.assertIn("Rules[0].Matches[0].Path has no Value", warning)

    def test_completeMatches(self):
        """A match without a path, with a value or with C{present} has no warning."""
        conditions = [{"Name": "a", "Match": "present"}, {"Name": "b", "Match": "exact", "Value": "1"}]
        path = {"Match": "regex", "Value": "/a"}
        self.assertEqual(warnings_of(route({}, {"Path": path, "Headers": conditions, "Query": conditions})), [])

    def test_otherKindsRefuse(self):
        """Routers and intentions refuse a header without a value, so they need no warning."""
        http = {"HTTP": {"Header": [{"Name": "key", "Exact": ""}]}}
        router = {"Kind": "service-router", "Routes": [{"Match": http}]}
        sources = [{"Name": "a", "Permissions": [{"Action": "allow", **http}]}]
        for fields in (router, {"Kind": "service-intentions", "Sources": sources}):
            error = self.assertRaises(InvalidRequest, warnings_of, {"Name": "web", **fields})
            self.assertIn("should only contain one of", str(error))

    def test_limit(self):
        """An entry with 50 faulty matches gets only C{WARNINGS_MAX} warnings."""
        self.assertEqual(len(warnings_of(route(*[{"Path": {"Match": "regex"}}] * 50))), WARNINGS_MAX)

    def test_steps(self):
        """The search for warnings yields once for each service of a gateway, even if none has a warning."""
        entry = entry_from(gateway(*[{"Name": f"s{number}"} for number in range(50)]))
        self.assertEqual(len([*entry_warnings(entry)]), 50)


class HeaderTests(SynchronousTestCase):
    def test_length(self):
        """Only a line above the limit is cut, also if its escapes make it that long."""
        self.assertEqual(warning_line(["a" * WARNING_BYTES_MAX]), "a" * WARNING_BYTES_MAX)
        for text in ("a" * (WARNING_BYTES_MAX + 1), "\u20ac" * 100):
            line = warning_line([text])
            self.assertEqual((len(line.encode()), line[-3:]), (WARNING_BYTES_MAX, "..."))

    def test_printable(self):
        """The line has escapes for control characters and for those beyond ASCII."""
        self.assertEqual(warning_line(["a\r\nb\x7f", "\ud800\xe9"]), r"a\r\nb\x7f \ud800\xe9")

    def test_randomPolicy(self):
        """The write of a resolver warns only of the policy that ignores weights. The stored entry has no warning."""
        for policy in "random", "round_robin", "least_request":
            entry = {"Kind": "service-resolver", "Name": "web", "LoadBalancer": {"Policy": policy}}
            response = Asking().ask("PUT", "/v1/config", json.dumps(entry).encode())
            self.assertEqual((response.status, b"ignores the Weights" in response.head), (200, policy == "random"))
            self.assertEqual(warnings_of(entry), [])

    def test_onlyIfWritten(self):
        """A response has the header if an entry with a warning was written, and not if C{?cas} prevented that."""
        asking, wrong = Asking(), gateway({"Name": "db", "SNI": "d"})
        for query, entry, warns in (("?cas=9", wrong, False), ("", wrong, True), ("", gateway(), False)):
            response = asking.ask("PUT", f"/v1/config{query}", json.dumps(entry).encode())
            self.assertEqual((response.status, b"X-Consul-Warning: " in response.head), (200, warns))
