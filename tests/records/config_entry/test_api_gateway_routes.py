"""Routes of API gateways: valid and refused entries. The texts are Consul's."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.records.config_entry.judging import problem, stored


def matching(**match: Any) -> dict[str, Any]:
    """Return the rules of a route with one match."""
    return {"Rules": [{"Matches": [match]}]}


class RouteTests(SynchronousTestCase):
    """C{http-route} and C{tcp-route}."""

    def test_refusedHTTP(self) -> None:
        """
        An HTTP route with an invalid host name, parent or match is refused, and the error for a match gives its
        position. The last two cases are valid.
        """
        here = "Rule[0], Match[0], "
        for fields, text in (
            ({"Hostnames": [""]}, 'host "" must be a valid DNS hostname'),
            ({"Hostnames": ["*.a"]}, 'host "*.a" must not be a wildcard'),
            ({"Parents": [{"Kind": "x", "Name": "gw"}]}, "unsupported parent kind: \"x\", must be 'api-gateway'"),
            ({"Parents": [{"Name": "gw"}, {"Name": "gw", "Kind": "api-gateway"}]}, "route parents must be unique"),
            (matching(Method="fetch"), here + 'Method contains an invalid method "FETCH"'),
            (matching(Query=[{"Match": "exact"}]), here + "Query[0], missing required Name field"),
            (
                matching(Query=[{"Match": "prefix", "Name": "a"}]),
                here + "Query[0], match type should be one of present, exact, or regex",
            ),
            (matching(Headers=[{}]), here + "Headers[0], missing required Name field"),
            (
                matching(Headers=[{"Name": "a"}]),
                here + "Headers[0], match type should be one of present, exact, prefix, suffix, or regex",
            ),
            (matching(Path={"Match": "x"}), here + "Path, match type should be one of exact, prefix, or regex"),
            (
                matching(Path={"Match": "prefix", "Value": "a"}),
                here + "Path, prefix type match doesn't start with '/': \"a\"",
            ),
            (matching(Path={"Match": "regex", "Value": "a"}), ""),
            ({"Hostnames": ["a b"], "Parents": [{"Name": "gw"}, {"Name": "gw", "SectionName": "s"}]}, ""),
        ):
            self.assertEqual(problem("http-route", **fields), text)

    def test_refusedTCP(self) -> None:
        """A TCP route is refused with two services, and accepted with one."""
        services = [{"Name": "a"}, {"Name": "b"}]
        self.assertEqual(problem("tcp-route", Services=services), "tcp-route currently only supports one service")
        self.assertEqual(problem("tcp-route", Services=services[:1], Parents=[{"Name": "gw"}]), "")

    def test_weights(self) -> None:
        """
        A service's weight of 0 is kept if another service has a positive weight. Missing weights become 1, as do
        weights that are all 0.
        """
        for given, expected in (([2, 0], [2, 0]), ([2, None], [2, 1]), ([None, 0], [1, 0]), ([0, 0], [1, 1])):
            services = [{"Name": "a"} | ({} if weight is None else {"Weight": weight}) for weight in given]
            (rule,) = stored("http-route", Rules=[{"Services": services}])["Rules"]
            self.assertEqual([service["Weight"] for service in rule["Services"]], expected)

    def test_pathWithoutMatch(self) -> None:
        """A path without a type of match is a prefix."""
        (rule,) = stored("http-route", **matching(Path={"Value": "/public"}))["Rules"]
        self.assertEqual(rule["Matches"][0]["Path"], {"Match": "prefix", "Value": "/public"})

    def test_filledIn(self) -> None:
        """
        A stored HTTP route has its defaults filled in: the parent kind C{api-gateway}, the path prefix C{/}, and weight
        1 for a negative weight. Its method is in upper case.
        """
        rule = {"Matches": [{"Method": "get"}], "Services": [{"Name": "a", "Weight": -3}]}
        found = stored("http-route", Parents=[{"Name": "gw"}], Rules=[rule])
        self.assertEqual(found["Parents"][0]["Kind"], "api-gateway")
        (rule,) = found["Rules"]
        self.assertEqual((rule["Matches"][0]["Method"], rule["Services"][0]["Weight"]), ("GET", 1))
        self.assertEqual(rule["Matches"][0]["Path"], {"Match": "prefix", "Value": "/"})
