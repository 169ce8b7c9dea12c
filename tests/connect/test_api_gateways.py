"""The computed entries and statuses of API gateways. The texts are Consul's."""

from collections.abc import Sequence
from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from txconsul.basics.steps import finish
from txconsul.connect.api_gateways import binding_changes
from txconsul.errors import InvalidRequest
from txconsul.language.go.time import pack_time
from txconsul.records.codec.config_entry import entry_from

WEB = {"Name": "web", "Port": 80, "Protocol": "http", "Hostname": "*.example"}
RAW = {"Name": "raw", "Port": 81, "Protocol": "tcp"}


def gateway(*listeners: dict[str, Any], name: str = "gw") -> dict[str, Any]:
    """Return an API gateway."""
    return {"Kind": "api-gateway", "Name": name, "Listeners": list(listeners or (WEB, RAW))}


def route(kind: str, name: str, parents: tuple[str, ...]) -> dict[str, Any]:
    """Return a route without services. @param parents: each C{GATEWAY/LISTENER}."""
    named = [dict(zip(("Name", "SectionName"), parent.split("/"), strict=False)) for parent in parents]
    return {"Kind": kind, "Name": name, "Parents": named}


def http_route(name: str, *parents: str, service: str = "shop", **more: Any) -> dict[str, Any]:
    """Return a route for all requests to a service."""
    return route("http-route", name, parents) | {"Rules": [{"Services": [{"Name": service}]}]} | more


def tcp_route(name: str, *parents: str, service: str = "db") -> dict[str, Any]:
    """Return a route for connections."""
    return route("tcp-route", name, parents) | {"Services": [{"Name": service}]}


def protocol(service: str) -> str:
    """Return the protocol of a service."""
    if service == "mess":
        raise InvalidRequest("it is a mess")
    return {"shop": "http", "new": "http2"}.get(service, "tcp")


class State:
    """A store of configuration entries, with the computed ones."""

    def __init__(self) -> None:
        self.entries: dict[tuple[str, str], Any] = {}
        self.now = 0

    def get(self, kind: str, name: str) -> Any:
        """Return one entry, or None."""
        return self.entries.get((kind, name))

    def list(self, kind: str) -> Sequence[Any]:
        """Return all entries of a kind."""
        return [entry for (of, _), entry in sorted(self.entries.items()) if of == kind]

    def write(self, *raw: dict[str, Any]) -> None:
        """Write entries, and then the computed ones, which must be complete after one step."""
        for one in raw:
            entry = entry_from(one).normalize()
            entry.validate()
            present = self.get(entry.KIND, entry.entry_name)
            if present is not None and hasattr(entry, "status"):
                entry = replace(entry, status=present.status)
            self.entries[entry.KIND, entry.entry_name] = entry
        self.settle()

    def delete(self, kind: str, name: str) -> None:
        """Delete an entry."""
        del self.entries[kind, name]
        self.settle()

    def settle(self) -> int:
        """Write the computed entries once. @return: the number of changes."""
        self.now += 1
        changes = finish(binding_changes(self, protocol, pack_time(self.now)))
        for change in changes:
            key = change.entry.KIND, change.entry.entry_name
            if change.op == "delete-cas":
                del self.entries[key]
            else:
                self.entries[key] = change.entry
        assert not finish(binding_changes(self, protocol, pack_time(self.now + 1)))
        return len(changes)

    def said(self, kind: str, name: str) -> dict[str, str]:
        """Return the conditions of an entry: condition and part -> reason."""
        return {
            f"{one.type} {one.resource.name}/{one.resource.section_name}".removesuffix(" /"): one.reason
            for one in self.get(kind, name).status.conditions
        }

    def routes(self, listener: str) -> list[str] | None:
        """Return the routes of a listener."""
        (found,) = [one for one in self.get("bound-api-gateway", "gw").listeners if one.name == listener]
        return None if found.routes is None else [route.name for route in found.routes]

    def message(self, name: str) -> str:
        """Return why a route is not bound."""
        (found,) = [one for one in self.get("http-route", name).status.conditions if one.type == "Bound"]
        return str(found.message)


class BindingTests(SynchronousTestCase):
    """L{binding_changes}."""

    def setUp(self) -> None:
        self.state = State()

    def test_gateway(self) -> None:
        """A gateway without routes is valid."""
        self.state.write(gateway())
        self.assertEqual(
            self.state.said("api-gateway", "gw"),
            {
                "Accepted": "Accepted",
                "ResolvedRefs gw/web": "ResolvedRefs",
                "ResolvedRefs gw/raw": "ResolvedRefs",
                "Conflicted gw/web": "NoConflict",
                "Conflicted gw/raw": "NoConflict",
            },
        )
        self.assertEqual((self.state.routes("web"), self.state.routes("raw")), (None, None))

    def test_routes(self) -> None:
        """
        An HTTP and a TCP route are bound to the listeners of their protocol. Deleting a route removes it and its
        service from the gateway.
        """
        self.state.write(gateway(), http_route("r", "gw"), tcp_route("t", "gw/raw"))
        self.assertEqual((self.state.routes("web"), self.state.routes("raw")), (["r"], ["t"]))
        self.assertEqual(self.state.said("http-route", "r"), {"Accepted": "Accepted", "Bound gw/": "Bound"})
        self.assertEqual({*self.state.get("bound-api-gateway", "gw").services}, {"shop", "db"})
        self.state.delete("http-route", "r")
        self.assertEqual(self.state.routes("web"), [])
        self.assertEqual({*self.state.get("bound-api-gateway", "gw").services}, {"db"})

    def test_gatewayGoes(self) -> None:
        """The bound entry of a gateway is deleted with it, and its routes report this."""
        self.state.write(gateway(), http_route("r", "gw"))
        self.state.delete("api-gateway", "gw")
        self.assertIsNone(self.state.get("bound-api-gateway", "gw"))
        self.assertEqual(self.state.said("http-route", "r"), {"Accepted": "Accepted", "Bound gw/": "GatewayNotFound"})

    def test_unbound(self) -> None:
        """A route reports why it is not bound."""
        start = "failed to bind route to gateway gw: "
        for written, text in (
            (http_route("r", "gw/raw"), "failed to bind route r to gateway gw: listener raw is not a http listener"),
            (http_route("r", "gw/none"), "failed to bind route r to gateway gw with listener 'none'"),
            (http_route("r", "gw", service="db"), start + "route has not been accepted"),
            (
                http_route("r", "gw/web", Hostnames=["a.test"]),
                start + "listener web is does not have any hostnames that match the route",
            ),
            (http_route("r", "gw/web", Hostnames=["a.test", "a.example"]), "successfully bound route"),
        ):
            self.state.write(gateway(), written)
            self.assertEqual(self.state.message("r"), text)

    def test_services(self) -> None:
        """A route with one service is valid if that service has the right protocol."""
        for service, reason, text in (
            ("db", "InvalidDiscoveryChain", "route protocol does not match targeted service protocol"),
            ("new", "Accepted", "route is valid"),
            ("mess", "InvalidDiscoveryChain", "it is a mess"),
            ("shop", "Accepted", "route is valid"),
        ):
            self.state.write(http_route("r", service=service))
            (found,) = self.state.get("http-route", "r").status.conditions
            self.assertEqual((found.reason, found.message), (reason, text))
        self.state.write(http_route("r", Rules=[]))
        self.assertEqual(self.state.said("http-route", "r"), {"Accepted": "NoUpstreamServicesTargeted"})

    def write_rules(self, *services: str) -> None:
        """Write the route C{r} with one rule for each service."""
        self.state.write(gateway(), http_route("r", "gw", Rules=[{"Services": [{"Name": name}]} for name in services]))

    def test_someServicesFit(self) -> None:
        """A route is bound if any of its services fits, whichever rule has it."""
        for services in (("shop", "db"), ("db", "shop"), ("db", "shop", "mess")):
            self.write_rules(*services)
            self.assertEqual(self.state.said("http-route", "r"), {"Accepted": "Accepted", "Bound gw/": "Bound"})

    def test_noServiceFits(self) -> None:
        """A route is refused if none of its services fits."""
        self.write_rules("db", "mess")
        said = self.state.said("http-route", "r")
        self.assertEqual(said, {"Accepted": "InvalidDiscoveryChain", "Bound gw/": "FailedToBind"})

    def test_unfitServicesNamed(self) -> None:
        """The status of an accepted route names each service that does not fit once, with the reason."""
        self.write_rules("db", "shop", "mess", "db")
        self.assertEqual(
            self.state.get("http-route", "r").status.conditions[0].message,
            'route is valid; service "db" does not fit: route protocol does not match targeted service protocol;'
            ' service "mess" does not fit: it is a mess',
        )

    def test_conflict(self) -> None:
        """A listener for connections can have only one route, since they cannot be distinguished."""
        self.state.write(gateway(), tcp_route("a", "gw"), tcp_route("b", "gw"))
        self.assertEqual(self.state.said("api-gateway", "gw")["Conflicted gw/raw"], "RouteConflict")
        self.state.delete("tcp-route", "a")
        self.assertEqual(self.state.said("api-gateway", "gw")["Conflicted gw/raw"], "NoConflict")

    def test_sharedPort(self) -> None:
        """Listeners of one port conflict if they have two routes for connections together, or differ in TLS."""
        secure = WEB | {"Name": "secure", "TLS": {"MinVersion": "TLSv1_3"}}
        self.state.write(gateway(WEB, secure, RAW, RAW | {"Name": "too"}), tcp_route("a", "gw"))
        said = self.state.said("api-gateway", "gw")
        self.assertEqual((said["Conflicted gw/web"], said["Conflicted gw/raw"]), ("ProtocolConflict", "NoConflict"))
        self.state.write(tcp_route("a", "gw/raw"), tcp_route("b", "gw/too"))
        self.assertEqual(self.state.said("api-gateway", "gw")["Conflicted gw/raw"], "RouteConflict")

    def test_someListeners(self) -> None:
        """A route is bound if one listener has its host. A wildcard stands for whole labels, in any letter case."""
        other = {"Name": "other", "Port": 82, "Protocol": "http", "Hostname": "a.test"}
        self.state.write(gateway(WEB, other), http_route("r", "gw", Hostnames=["A.Example"]))
        self.assertEqual(self.state.message("r"), "successfully bound route")
        self.state.write(http_route("bad", "gw", Hostnames=["badexample"]))
        self.assertEqual((self.state.routes("web"), self.state.routes("other")), (["r"], None))

    def test_certificates(self) -> None:
        """A gateway with a missing certificate has no routes until it exists."""
        listener = WEB | {"TLS": {"Certificates": [{"Kind": "file-system-certificate", "Name": "c"}]}}
        self.state.write(gateway(listener), http_route("r", "gw"))
        said = self.state.said("api-gateway", "gw")
        self.assertEqual(
            (said["Accepted"], said["ResolvedRefs gw/web"]), ("InvalidCertificates", "InvalidCertificateRef")
        )
        self.assertEqual(self.state.message("r"), "failed to bind route to gateway gw: gateway has not been accepted")
        self.state.write({"Kind": "file-system-certificate", "Name": "c"})
        self.assertEqual(self.state.said("api-gateway", "gw")["Accepted"], "Accepted")
        self.assertEqual(self.state.routes("web"), ["r"])

    def test_times(self) -> None:
        """If one condition of a gateway's status changes, it gets a new transition time, and the others keep theirs."""
        self.state.write(gateway())
        before = self.state.get("api-gateway", "gw")
        self.state.write(tcp_route("a", "gw"), tcp_route("b", "gw"))
        after = self.state.get("api-gateway", "gw")
        times = {one.last_transition_time for one in after.status.conditions}
        self.assertEqual(len(times), 2)
        self.assertLess({one.last_transition_time for one in before.status.conditions}, times)

    @given(
        st.lists(
            st.one_of(
                st.builds(gateway, st.sampled_from([WEB, RAW]), name=st.sampled_from("gh")),
                st.builds(
                    http_route,
                    st.sampled_from("ab"),
                    st.sampled_from(["g", "g/web", "h/raw", "x"]),
                    service=st.sampled_from(["shop", "db", "mess"]),
                ),
                st.builds(tcp_route, st.sampled_from("ab"), st.sampled_from(["g/raw", "h"])),
                st.tuples(st.sampled_from(["api-gateway", "http-route", "tcp-route"]), st.sampled_from("abgh")),
            ),
            max_size=12,
        )
    )
    def test_history(self, steps: list[Any]) -> None:
        """
        After any sequence of writes and deletions, the bound gateways and their services equal those computed afresh
        from the final entries.
        """
        state, late = State(), State()
        for step in steps:
            if isinstance(step, dict):
                state.write(step)
            elif step in state.entries:
                state.delete(*step)
        for key, entry in state.entries.items():
            if entry.KIND != "bound-api-gateway":
                late.entries[key] = entry
        late.settle()
        self.assertEqual({*late.entries}, {*state.entries})
        for key, entry in state.entries.items():
            if entry.KIND == "bound-api-gateway":
                self.assertEqual(entry.services, late.entries[key].services)
