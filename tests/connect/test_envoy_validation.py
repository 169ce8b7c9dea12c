"""Values that Envoy would reject. The verdicts on regular expressions are those of RE2."""

from typing import Any
from unittest.mock import Mock, call

from twisted.trial.unittest import SynchronousTestCase

from txconsul.connect import envoy_validation
from txconsul.connect.envoy_regex import LENGTH_MAX, regex_problem
from txconsul.connect.envoy_validation import validate_entry
from txconsul.errors import InvalidRequest
from txconsul.records.codec.config_entry import entry_from

LOOKAHEAD = "/(?!public).*"


def intentions(**http: Any) -> dict[str, Any]:
    """Return an entry with one permission."""
    return {
        "Kind": "service-intentions",
        "Sources": [{"Name": "web", "Permissions": [{"Action": "deny", "HTTP": http}]}],
    }


def router(match: dict[str, Any] | None = None, **destination: Any) -> dict[str, Any]:
    """Return an entry with one route."""
    return {"Kind": "service-router", "Routes": [{"Match": {"HTTP": match or {}}, "Destination": destination}]}


def ingress(port: int = 80, **service: Any) -> dict[str, Any]:
    """Return an entry with one service."""
    listener = {"Port": port, "Protocol": "http", "Services": [{"Name": "web", **service}]}
    return {"Kind": "ingress-gateway", "Listeners": [listener]}


def outbound_port(kind: str, port: int) -> dict[str, Any]:
    """Return defaults with the port of transparent proxies."""
    return {"Kind": kind, "Name": "global", "TransparentProxy": {"OutboundListenerPort": port}}


def key_server(uri: str) -> dict[str, Any]:
    """Return a JWT provider with remote keys."""
    return {"Kind": "jwt-provider", "JSONWebKeySet": {"Remote": {"URI": uri}}}


def problem_of(fields: dict[str, Any]) -> str:
    """Return why an entry is refused; empty if it is not."""
    try:
        list(validate_entry(entry_from({"Name": "api", **fields}).normalize()))
    except InvalidRequest as error:
        return str(error)
    return ""


class RegexTests(SynchronousTestCase):
    """See L{regex_problem}."""

    def test_valid(self) -> None:
        """RE2's syntax is accepted, also where Python's differs."""
        for pattern in (
            "",
            "/v[0-9]+/.*",
            r"(?i)\p{Greek}+\pL\z",
            r"\Q(\E",
            "[[:alpha:]]",
            "(?P<id>.{1000})",
            r"\pL{300}",
        ):
            self.assertEqual(regex_problem(pattern), "", pattern)

    def test_invalid(self) -> None:
        """Look-around, back references and the like are refused."""
        for pattern in (
            LOOKAHEAD,
            "(?<=a)b",
            r"(a)\1",
            "a++",
            "(?>a)",
            "*",
            "(",
            r"a\Z",
            "a{1001}",
            "(a{40}){40}",
            r"\p{Cn}",
        ):
            self.assertIn("not valid in RE2", regex_problem(pattern), pattern)

    def test_size(self) -> None:
        """A short expression can be too large for RE2."""
        for pattern in (r"\pL{500}", ".{1000}" * 60):
            self.assertIn("too large", regex_problem(pattern))
        self.assertIn("longer than", regex_problem("a" * (LENGTH_MAX + 1)))


class EntryTests(SynchronousTestCase):
    """See L{validate_entry}."""

    def test_refused(self) -> None:
        """A config entry with a value that Envoy would reject is refused, and the error names the field."""
        ring = {"Policy": "ring_hash", "RingHashConfig": {"MinimumRingSize": 9, "MaximumRingSize": 8}}
        path = {"Match": "regex", "Value": LOOKAHEAD}
        for entry, field in (
            (intentions(PathRegex=LOOKAHEAD), "Sources[0].Permissions[0].HTTP.PathRegex"),
            (intentions(Header=[{"Name": "x", "Regex": LOOKAHEAD}]), "Header[0].Regex"),
            (intentions(Header=[{"Name": "x\n", "Present": True}]), "Header[0].Name"),
            (router({"PathRegex": LOOKAHEAD}), "Route[0] PathRegex"),
            (router({"QueryParam": [{"Name": "q", "Regex": LOOKAHEAD}]}), "QueryParam[0].Regex"),
            (router({"QueryParam": [{"Name": "q" * 1025, "Present": True}]}), "QueryParam[0].Name"),
            (router(PrefixRewrite="/\r"), "PrefixRewrite"),
            (router(RetryOnStatusCodes=[-1]), "RetryOnStatusCodes"),
            (router(RequestHeaders={"Set": {"Host": "x"}}), "RequestHeaders"),
            (router(RequestHeaders={"Remove": [":path"]}), "RequestHeaders"),
            (router(RequestHeaders={"Add": {"": "x"}}), "RequestHeaders"),
            (router(ResponseHeaders={"Add": {"x": "100%"}}), "ResponseHeaders"),
            (router(ResponseHeaders={"Add": {"x": "%NOTHING%"}}), "ResponseHeaders"),
            (router(ResponseHeaders={"Add": {"x": "%REQ%"}}), "ResponseHeaders"),
            (router(ResponseHeaders={"Add": {f"x{number}": "1" for number in range(1001)}}), "ResponseHeaders"),
            ({"Kind": "service-splitter", "Splits": [{"RequestHeaders": {"Set": {"x": "\n"}}}]}, "Splits[0]"),
            ({"Kind": "service-resolver", "LoadBalancer": ring}, "MinimumRingSize"),
            ({"Kind": "service-defaults", "ExternalSNI": "x" * 256}, "ExternalSNI"),
            ({"Kind": "service-defaults", "Expose": {"Paths": [{"ListenerPort": 70000}]}}, "ListenerPort"),
            ({"Kind": "terminating-gateway", "Services": [{"Name": "x", "SNI": "\0"}]}, "SNI"),
            ({"Kind": "http-route", "Rules": [{"Matches": [{"Path": path}]}]}, "Rule[0], Match[0]"),
            ({"Kind": "http-route", "Hostnames": ["a\nb"]}, "Hostnames[0]"),
            ({"Kind": "http-route", "Rules": [{"Filters": {"Headers": [{"Set": {"host": "x"}}]}}]}, "Rule[0], Filters"),
            ({"Kind": "inline-certificate", "Certificate": "x", "PrivateKey": "x"}, "Certificate"),
            (outbound_port("proxy-defaults", 65536), "OutboundListenerPort"),
            (outbound_port("service-defaults", -1), "OutboundListenerPort"),
            (key_server("https://keys.example:65536/"), "URI"),
            (ingress(70000), "Port"),
            (ingress(RequestHeaders={"Set": {"host": "x"}}), "Services[0].RequestHeaders"),
        ):
            self.assertIn(field, problem_of(entry))

    def test_portsInRange(self) -> None:
        """Config entries with the port 65535, the port 0 or no port are accepted."""
        for entry in (
            outbound_port("proxy-defaults", 65535),
            outbound_port("service-defaults", 0),
            key_server("https://[::1]:65535/"),
            key_server("https://keys.example/a:65536"),
            {"Kind": "jwt-provider", "JSONWebKeySet": {"Local": {"Filename": "keys.json"}}},
        ):
            self.assertEqual(problem_of(entry), "", entry)

    def test_variables(self) -> None:
        """Values of headers may have Envoy's variables."""
        value = "%DOWNSTREAM_REMOTE_ADDRESS% 5%% %REQ(x-id):3% %START_TIME(%s.%3f)%"
        self.assertEqual(problem_of(router(RequestHeaders={"Set": {"x": value}})), "")

    def test_unclosedVariable(self) -> None:
        """A header is refused if a variable in its value is not closed, also after a valid one."""
        for value in ("%REQ(x", "%REQ(x)", "%HOSTNAME% %HOSTNAME"):
            self.assertIn("not part of a variable", problem_of(router(RequestHeaders={"Set": {"x": value}})))

    def test_manyUnclosedVariables(self) -> None:
        """Only the first unclosed variable is examined, since each attempt reads the rest of the value."""
        pattern, value = Mock(wraps=envoy_validation._VARIABLE), "%REQ(" * 5
        self.patch(envoy_validation, "_VARIABLE", pattern)
        envoy_validation.changed_header_problem("x", value)
        self.assertEqual(pattern.mock_calls, [call.match(value, 0)])

    def test_nullInPermission(self) -> None:
        """A null in a list is also found inside the permissions of an intention's source."""
        permission = {"Action": "allow", "HTTP": {"PathPrefix": "/"}, "JWT": {"Providers": [None]}}
        entry = {"Kind": "service-intentions", "Name": "web", "Sources": [{"Name": "a", "Permissions": [permission]}]}
        self.assertIn("Providers[0] is null", problem_of(entry))


class ProxyConfigTests(SynchronousTestCase):
    """The untyped configuration in proxy defaults."""

    def test_null(self) -> None:
        """A null is refused in a list, where it crashes a server that runs Consul, and accepted in a map."""
        entry = {"Kind": "proxy-defaults", "Name": "global"}
        self.assertEqual(problem_of({**entry, "Config": {"a": [{"b": [1, None]}]}}), "Config has a list with a null")
        self.assertEqual(problem_of({**entry, "Config": {"a": [{"b": None}]}}), "")
