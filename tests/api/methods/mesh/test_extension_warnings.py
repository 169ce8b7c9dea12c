"""The warnings about Envoy extensions."""

import json

from twisted.trial.unittest import SynchronousTestCase

from tests.api.http.asking import Asking
from txconsul.api.methods.mesh.entry_warnings import entry_warnings
from txconsul.basics.steps import finish
from txconsul.door.authorizer import ALLOW_ALL
from txconsul.errors import InvalidRequest
from txconsul.features.doctor.reports.stored_objects import find_object_warnings
from txconsul.records.codec.config_entry import entry_from

TARGET = {"URI": "127.0.0.1:9191"}
GRPC = {"GrpcService": {"Target": TARGET}}


def extension(name, required=True, **arguments):
    return {"Name": f"builtin/{name}", "Required": required, "Arguments": arguments}


def lua(required=True, **more):
    return extension("lua", required, **{"Listener": "inbound", "Script": "--", **more})


def wasm(protocol, direction="inbound"):
    plugin = {"VmConfig": {"Code": {"Local": {"Filename": "f"}}}}
    return extension("wasm", Protocol=protocol, ListenerType=direction, PluginConfig=plugin)


def service(*extensions, protocol=""):
    return {"Kind": "service-defaults", "Name": "db", "Protocol": protocol, "EnvoyExtensions": [*extensions]}


def proxy_defaults(protocol, *extensions):
    fields = {"Config": {"protocol": protocol}, "EnvoyExtensions": [*extensions]}
    return {"Kind": "proxy-defaults", "Name": "global", **fields}


def warnings_of(fields, default_protocol=""):
    entry = entry_from(fields).normalize()
    entry.validate()
    return finish(entry_warnings(entry, default_protocol))


class ProtocolTests(SynchronousTestCase):
    def test_otherProtocol(self):
        """A required filter has a warning if the service's protocol, or else the default one, is not its own."""
        for one, own, default, warns in (
            (lua(), "", "", True),
            (lua(), "tcp", "http", True),
            (lua(), "", "HTTP2", False),
            (lua(), "grpc", "tcp", False),
            (wasm("http"), "tcp", "", True),
            (wasm("tcp"), "", "grpc", True),
            (wasm("tcp"), "", "", False),
        ):
            self.assertEqual(bool(warnings_of(service(one, protocol=own), default)), warns, (one, own, default))

    def test_independentOfProtocol(self):
        """Optional and outbound filters, and those of gateways and C{proxy-defaults}, have no warning."""
        others = lua(False), lua(Listener="outbound"), lua(ProxyType="api-gateway"), wasm("http", "outbound")
        self.assertEqual(warnings_of(service(*others)) + warnings_of(proxy_defaults("tcp", lua())), [])

    def test_covered(self):
        """
        A required filter for another protocol gets no warning only if an inbound extension of the same name is there
        for the service's protocol.
        """
        self.assertEqual(warnings_of(service(wasm("http"), wasm("tcp"))), [])
        self.assertEqual(len(warnings_of(service(wasm("http"), wasm("tcp", "outbound")))), 1)
        self.assertEqual(len(warnings_of(service(lua(), wasm("tcp")))), 1)


class WriteTests(SynchronousTestCase):
    def setUp(self):
        self.asking = Asking()

    def warns(self, fields):
        response = self.asking.ask("PUT", "/v1/config", json.dumps(fields).encode())
        self.assertEqual(response.status, 200)
        return b"X-Consul-Warning" in response.head

    def test_defaultProtocol(self):
        """A write takes the protocol from the stored C{proxy-defaults}."""
        self.assertTrue(self.warns(service(lua())))
        self.warns(proxy_defaults("http"))
        self.assertFalse(self.warns(service(lua())))

    def test_failedRead(self):
        """A write succeeds without a warning about the protocol if C{proxy-defaults} cannot be read."""
        door = self.asking.served.door
        call = door.call

        def without_reads(name, *arguments):
            if name == "ConfigEntry.Get":
                raise InvalidRequest("no reads")
            return call(name, *arguments)

        self.patch(door, "call", without_reads)
        self.assertFalse(self.warns(service(lua())))

    def test_laterChange(self):
        """
        The doctor reports a service with a required Lua filter while C{proxy-defaults} sets the protocol C{tcp}, but
        not while it sets C{http}.
        """
        self.warns(service(lua()))
        for protocol, count in (("http", 0), ("tcp", 1)):
            self.warns(proxy_defaults(protocol))
            found = finish(find_object_warnings(self.asking.served.store, ALLOW_ALL, has_acls=False))
            self.assertEqual(found.config_entries.count, count)


class ArgumentTests(SynchronousTestCase):
    def warning(self, **arguments):
        (warning,) = warnings_of(proxy_defaults("http", extension("ext-authz", **{"Config": GRPC, **arguments})))
        return warning

    def test_nearest(self):
        """The warning about an unknown argument ends with the nearest known one, also at another depth."""
        headers = {"GrpcService": [{"Target": TARGET, "InitialMetadata": [{"Key": "k", "Vaule": "v"}]}]}
        for arguments, known in (
            ({"Listener": "outbound"}, "ListenerType"),
            ({"StatusOnError": 503}, "Config.StatusOnError"),
            ({"Config": [headers]}, "Config.GrpcService.InitialMetadata[0].Value"),
        ):
            self.assertEqual(self.warning(**arguments).rpartition(" ")[2], f"{known}.")

    def test_noValues(self):
        """A warning does not show the value of an argument."""
        for arguments in ({"Token": "hidden"}, {"InsertOptions": {"Location": "hidden"}}):
            self.assertNotIn("hidden", self.warning(**arguments))

    def test_noEffect(self):
        """An argument that only Consul has, or only the other kind of service, is said to have no effect."""
        for called in ({"Target": {"Service": {"Name": "a", "Namespace": "n"}}}, {"Target": TARGET, "PathPrefix": "/"}):
            self.assertIn("has no effect here", self.warning(Config={"GrpcService": called}))

    def test_twoSpellings(self):
        """An argument in two spellings has a warning."""
        self.assertIn("two spellings", self.warning(ListenerType="inbound", listener_type="outbound"))

    def test_freeKeys(self):
        """An arbitrary key in the map C{Attributes} causes no warning about an unknown argument."""
        log = extension("otel-access-logging", config={**GRPC, "attributes": {"team": "shop"}})
        self.assertEqual(warnings_of(service(log)), [])
