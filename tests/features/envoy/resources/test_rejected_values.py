"""The search for the values that Envoy rejects. L{tests.mesh.test_neighbours} has a real Envoy."""

from itertools import product
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.features.envoy.resources.reading import pieces
from tests.features.envoy.resources.snapshots import found
from txconsul.connect.proxies.envoy_protobuf import LISTENER, ROUTE, encode_message, typed
from txconsul.connect.proxies.errors import BadSetting
from txconsul.connect.rbac.jwt_requirements import payload_key
from txconsul.features.envoy.resources.access_logs import listener_access_logs
from txconsul.features.envoy.resources.builders.jwt_providers import jwt_filters
from txconsul.features.envoy.resources.delta import Deltas, read_request
from txconsul.features.envoy.resources.resource import Resource, encode_resource
from txconsul.records.catalog.services import AccessLogsConfig


def listener(*names: str, log: str = "") -> Resource:
    """Return a listener with intentions. Each service has a provider and a key file of its own name."""
    chains = []
    for name in names:
        provider = {"local_jwks": {"filename": f"/{name}"}, "payload_in_metadata": payload_key(name)}
        manager = typed("HttpConnectionManager", http_filters=jwt_filters({name: provider}))
        match = {"server_names": [f"{name}.default.dc1"]}
        chains.append({"filter_chain_match": match, "filters": [{"name": "http", "typed_config": manager}]})
    logs = listener_access_logs(AccessLogsConfig(enabled=True, type="file", path=log, text_format="x") if log else None)
    return encode_resource(LISTENER, {"name": "shared", "filter_chains": chains, "access_log": logs}, authorizes=True)


def routes(*variables: str) -> Resource:
    """Return routes with a virtual host for each variable."""
    hosts = [{"request_headers_to_add": [{"header": {"key": "x", "value": f"%{name}%"}}]} for name in variables]
    return encode_resource(ROUTE, {"name": "shared", "virtual_hosts": hosts})


class SearchTests(SynchronousTestCase):
    """One resource is shared by several services."""

    def setUp(self) -> None:
        self.deltas = Deltas()
        self.say(LISTENER)
        self.say(ROUTE, resource_names_subscribe=["shared"])

    def say(self, url: str, **fields: Any) -> None:
        """Send a request."""
        self.deltas.handle_request(read_request(encode_message("DeltaDiscoveryRequest", type_url=url, **fields)))

    def update(self, resource: Resource, *bad: str, reason: str = "") -> list[Any]:
        """Reject responses with a bad text, by default with that as the reason. Return the accepted versions."""
        self.deltas.change({resource.type_url: {resource.name: resource}})
        accepted = []
        for _ in range(200):
            if (response := self.deltas.next()) is None:
                return accepted
            url, resources, _, nonce = pieces(response)
            cause = next((text for text in bad if text.encode() in response), "")
            if url == resource.type_url and not cause:
                accepted.append(resources)
            self.say(url, response_nonce=nonce, error_detail={"message": reason or cause} if cause else None)
        raise AssertionError("the search does not end")

    @slow
    def test_onlyRejectedProviders(self) -> None:
        """
        If Envoy rejects a listener for some of its four JWT providers, the accepted version has the claims of exactly
        the other providers, whether or not Envoy's error names the rejected ones.
        """
        names = ("k1", "k2", "k3", "k4")
        for reason, *choice in product(("", "no", "/k1"), *[(False, True)] * len(names)):
            self.setUp()
            bad = [f"/{name}" for name, is_bad in zip(names, choice, strict=True) if is_bad]
            last = self.update(listener(*names), *bad, reason=reason)[-1]
            good = [payload_key(name) for name in names if f"/{name}" not in bad]
            self.assertEqual((found(last, "payload_in_metadata"), len(self.deltas.rejected_values())), (good, len(bad)))

    def test_workingProviderStays(self) -> None:
        """
        While the agent searches for the JWT provider that Envoy rejects, each version that Envoy accepts keeps the
        provider that already worked.
        """
        self.update(listener("good"))
        versions = self.update(listener("good", "bad"), "/bad", reason="no")
        self.assertEqual({(*found(one, "filename"),) for one in versions}, {("/good",)})

    def test_similarVariable(self) -> None:
        """
        If Envoy rejects the header variable C{REQUEST_ID}, only that is replaced by C{-}. The similar C{REQ(a)} stays
        in each accepted version.
        """
        versions = self.update(routes("REQ(a)", "REQUEST_ID"), "REQUEST_ID")
        self.assertEqual({(*found(one, "value"),) for one in versions}, {("%REQ(a)%", "-")})

    def test_manyHeaders(self) -> None:
        """If Envoy rejects 20 of 21 header variables, those are replaced by C{-}, and the valid one stays."""
        bad = [f"BAD{number}X" for number in range(20)]
        self.assertEqual(found(self.update(routes("GOOD", *bad), *bad)[-1], "value"), ["%GOOD%", *"-" * 20])

    def test_fileAppears(self) -> None:
        """
        A JWT provider that Envoy has rejected is sent again with the next update, even if the listener has not changed,
        and is no longer reported once it is accepted.
        """
        self.update(listener("late"), "/late")
        last = self.update(listener("late"))[-1]
        self.assertEqual((found(last, "filename"), self.deltas.rejected_values()), (["/late"], []))

    def test_accessLogs(self) -> None:
        """Of a provider and an access log, only what Envoy rejects is lost."""
        for bad in (["/keys"], ["/log"], ["/keys", "/log"], ["/log", "/keys"]):
            self.setUp()
            last = self.update(listener("keys", log="/log"), *bad)[-1]["shared"]
            self.assertEqual({*found(last, "filename"), *found(last, "path")}, {"/keys", "/log"} - {*bad})

    def test_otherCause(self) -> None:
        """If no provider is the cause, the listener is removed and reported, and no provider is named."""
        self.update(listener("a"))
        versions = self.update(listener("a", "b"), "b.default")
        self.assertEqual((versions, self.deltas.has_rejected(), self.deltas.rejected_values()), ([{}], True, []))

    def test_wildcardName(self) -> None:
        """Encoding a resource with the name C{*} raises L{BadSetting}."""
        self.assertRaises(BadSetting, encode_resource, ROUTE, {"name": "*"})
