"""The random requests."""

from collections.abc import Callable
from random import Random
from typing import Any
from urllib.parse import quote

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

#: A run uses one of these pairs beside its usual names. Some are words that the state uses itself.
ODD_NAMES = [
    *[("", "*")] * 3,
    *[("\u0130", "i\u0307"), ("a\u03a3", "a\u03c3"), ("a\0", "a:b"), ("a.a", "a.default.default")],
    *[("consul", "serfHealth"), ("default", "global"), ("\udcff", "\ufffd")],
]
IDS = [f"{letter}0000000-0000-4000-8000-000000000000" for letter in "aAb"]
KINDS = ["", "", "connect-proxy", "connect-proxy", "typical", "connect-enabled", "Connect-Proxy"]
KINDS += [f"{kind}-gateway" for kind in ("terminating", "ingress", "mesh", "api")]
_KEY = (
    ec.derive_private_key(7, ec.SECP256R1()).public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
)
_AUTH_METHOD = {"Type": "jwt", "Config": {"JWTValidationPubKeys": [_KEY.decode()]}}
#: In place of an HTTP method: the body arrives on the stream of a cluster peer.
IMPORT = "IMPORT"

#: Method, path and body.
Request = tuple[str, str, Any]


def escaped(name: str) -> str:
    return quote(name, safe="", errors="surrogateescape")


class CollidingWrites:
    """Makes random writes. It looks into the tables only for the IDs that the server has chosen."""

    def __init__(self, random: Random, tables: Any) -> None:
        self.random, self.tables = random, tables
        self.names = ["a", "a", "a", "a", "A", "A", "b", "b", *random.choice(ODD_NAMES)]
        self.all_areas = [self.transaction, self.session, self.config, self.config, self.intention, self.acl]
        self.all_areas += [self.login, self.other]
        #: A run keeps to a few areas, so that its writes meet each other.
        self.areas = [self.catalog, *random.sample(self.all_areas, 3)]

    def next(self) -> Request:
        """Return a write of one of the areas."""
        return self.one(*self.areas)()

    def one(self, *values: Any) -> Any:
        return self.random.choice(values)

    def some(self, make: Callable[[], Any]) -> list[Any]:
        return [make() for _ in range(self.one(0, 1, 1, 1, 2, 2, 3))]

    def maybe(self, **fields: Any) -> dict[str, Any]:
        return {name: value for name, value in fields.items() if self.random.random() < 0.35}

    def name(self) -> str:
        return self.one(*self.names)

    def named(self) -> dict[str, str]:
        return {"Name": self.name()}

    def id_in(self, table: Any, field: str = "id") -> str:
        id = self.one(IDS[0], *[getattr(row, field) for row in table.rows.values()])
        return self.one(id, id, id.upper())

    def address(self) -> str:
        return self.one("192.0.2.1", "::ffff:192.0.2.1", "192.0.2.2")

    def node(self) -> dict[str, Any]:
        return {"Node": self.name(), "Address": self.address(), **self.maybe(ID=self.one(*IDS))}

    def service(self) -> dict[str, Any]:
        name, kind = self.name, self.one(*KINDS)
        tagged = {tag: {"Address": self.address()} for tag in self.some(lambda: self.one("lan", "consul-virtual:a"))}
        service = {"ID": name(), "Service": name(), "Kind": kind, "Port": 1, "Tags": self.some(name)}
        service |= self.maybe(Address=self.address(), TaggedAddresses=tagged)
        if kind != "connect-proxy":
            return service | self.maybe(Connect={"Native": True})
        upstreams = self.some(lambda: {"DestinationName": name(), "LocalBindPort": self.random.randint(2, 99)})
        proxy = {"DestinationServiceName": name(), "Upstreams": upstreams, **self.maybe(Mode="transparent")}
        return service | {"Proxy": proxy}

    def check(self, node: str, service: str) -> dict[str, Any]:
        status = self.one("passing", "passing", "passing", "critical", "Critical", "")
        check = {"Node": node, "CheckID": self.name(), "Status": status, **self.maybe(ServiceID=service)}
        return check | self.maybe(Type="session") | {"Definition": {"SessionName": self.name()}}

    def catalog(self) -> Request:
        if self.random.random() < 0.25:
            part = self.maybe(ServiceID=self.name(), CheckID=self.name())
            return "PUT", "catalog/deregister", {"Node": self.name(), **part}
        node, service = self.node(), self.service()
        checks = self.some(lambda: self.check(node["Node"], service["ID"]))
        more = self.maybe(SkipNodeUpdate=True, NodeMeta=dict.fromkeys(self.some(self.name), "a"))
        return "PUT", "catalog/register", node | more | {"Service": service, "Checks": checks}

    def operation(self) -> dict[str, Any]:
        verb, name = self.one("set", "set", "set", "cas", "delete", "get"), self.name
        on_key = self.one(verb, "lock", "unlock", "delete-tree")
        return self.one(
            {"Node": {"Verb": verb, "Node": self.node()}},
            {"Service": {"Verb": verb, "Node": name(), "Service": self.service()}},
            {"Check": {"Verb": verb, "Check": self.check(name(), name())}},
            {"KV": {"Verb": on_key, "Key": name(), "Session": self.id_in(self.tables.sessions)}},
        )

    def transaction(self) -> Request:
        return "PUT", "txn", [self.operation(), *self.some(self.operation)]

    def session(self) -> Request:
        name, id, key = self.name, self.id_in(self.tables.sessions), escaped(self.name())
        session = {"Node": name(), "Name": name(), "NodeChecks": self.some(name), "LockDelay": "1ms"}
        if self.tables.checks.rows and self.one(True, False):  # few of the other sessions are accepted
            check = self.one(*self.tables.checks.rows.values())
            spellings = self.some(lambda: self.one(check.check_id, check.check_id.swapcase()))
            session |= {"Node": check.node, "NodeChecks": spellings}
        session |= self.maybe(Checks=self.some(name), ServiceChecks=[{"ID": name()}], Behavior="delete", TTL="10s")
        query = {"Name": name(), "Service": {"Service": name()}}
        query |= self.maybe(Session=id, Template={"Type": "name_prefix_match"})
        return self.one(
            *[("PUT", "session/create", session)] * 4,
            ("PUT", f"session/destroy/{id}", None),
            *[("PUT", f"kv/{key}?{option}", name()) for option in (f"acquire={id}", f"release={id}", "ttl=10s")],
            ("DELETE", f"kv/{key}?{self.one('', 'recurse')}", None),
            ("POST", "query", query),
            (self.one("PUT", "DELETE"), f"query/{self.id_in(self.tables.prepared_queries)}", query),
        )

    def permission(self) -> dict[str, Any]:
        by_path = {"Permissions": [{"Action": "allow", "HTTP": {"PathExact": "/"}}]}
        return self.one({"Action": "allow"}, {"Action": "deny"}, by_path)

    def config(self) -> Request:
        name, named, some, one, maybe = self.name, self.named, self.some, self.one, self.maybe
        protocol = one("http", "http", "http", "HTTP", "tcp", "")

        def target() -> dict[str, str]:
            return {"Service": name()} | one({}, {}, {}, {"ServiceSubset": "a"}, {"Peer": "a"}, {"Datacenter": "dc2"})

        def listeners(**more: Any) -> list[Any]:
            return some(lambda: {"Port": one(1, 2, 3, 4), "Protocol": protocol} | {k: f() for k, f in more.items()})

        parents = some(lambda: {"Kind": "api-gateway", **named(), **maybe(SectionName=name())})
        exports = some(lambda: named() | {"Consumers": some(lambda: {"Peer": name()})})
        entries = {
            "proxy-defaults": {"Name": "global", "Config": {"protocol": protocol}},
            "service-defaults": {"Protocol": protocol}
            | maybe(Destination={"Addresses": ["a.example"], "Port": 1}, UpstreamConfig={"Overrides": some(named)})
            | one({}, {}, {}, {"ExternalSNI": "a"}),
            "service-router": {"Routes": some(lambda: {"Destination": {"Service": name()}})},
            "service-splitter": {"Splits": [{"Weight": 50, "Service": name()} for _ in "ab"]},
            "service-resolver": one({}, {"Redirect": target()}, {"Failover": {"*": {"Targets": some(target)}}})
            | one({}, {"Subsets": {"a": {}}} | maybe(DefaultSubset="a")),
            "service-intentions": {"Sources": some(lambda: named() | self.permission() | maybe(Peer=name()))},
            "exported-services": {"Name": "default", "Services": exports},
            "terminating-gateway": {"Services": some(named)},
            "ingress-gateway": {"Listeners": listeners(Services=lambda: some(named))},
            "api-gateway": {"Listeners": listeners(Name=name)},
            "http-route": {"Parents": parents, "Rules": some(lambda: {"Services": some(named)})},
            "tcp-route": {"Parents": parents, "Services": some(named)},
        }
        kind = one(*entries, "service-resolver", "service-defaults")
        entry = {"Kind": kind, **named(), **entries[kind]}
        return one(*[("PUT", "config", entry)] * 3, ("DELETE", f"config/{kind}/{escaped(entry['Name'])}", None))

    def intention(self) -> Request:
        source, destination, method = self.name(), self.name(), self.one("PUT", "PUT", "DELETE")
        body = {"SourceName": source, "DestinationName": destination, "Action": "allow", **self.maybe(Meta={"a": "b"})}
        sources = [one for entry in self.tables.config_entries.rows.values() for one in getattr(entry, "sources", ())]
        id = self.one(IDS[0], *[one.legacy_id for one in sources if one.legacy_id])
        exact = f"connect/intentions/exact?source={escaped(source)}&destination={escaped(destination)}"
        return self.one(
            *[("POST", "connect/intentions", body)] * 2,
            (method, f"connect/intentions/{self.one(id, id.upper())}", body),
            (method, exact, self.permission()),
        )

    def acl(self) -> Request:
        acl, name, some, one = self.tables.acl, self.name, self.some, self.one
        links = self.maybe(
            Policies=some(lambda: one(self.named(), {"ID": self.id_in(acl.policies)})),
            ServiceIdentities=some(lambda: {"ServiceName": name()}),
            NodeIdentities=some(lambda: {"NodeName": name(), "Datacenter": "dc1"}),
            TemplatedPolicies=some(lambda: {"TemplateName": "builtin/service", "TemplateVariables": self.named()}),
        )
        accessor = one(*IDS)
        token = {"AccessorID": accessor, **links}
        token |= self.maybe(SecretID=one(*IDS), Roles=some(self.named), ExpirationTTL="1m", Local=True)
        kind, id, body = one(
            ("policy", self.id_in(acl.policies), self.named()),
            ("role", self.id_in(acl.roles), self.named() | links),
            ("token", accessor, token),
        )
        return one(("PUT", f"acl/{kind}", body), (one("PUT", "DELETE"), f"acl/{kind}/{id}", body))

    def login(self) -> Request:
        rule = {"AuthMethod": self.name(), "BindType": self.one("service", "role", "node"), "BindName": self.name()}
        kind, id, body = self.one(
            ("auth-method", escaped(name := self.name()), {"Name": name, **_AUTH_METHOD}),
            ("binding-rule", self.id_in(self.tables.acl.binding_rules), rule),
        )
        return self.one(("PUT", f"acl/{kind}", body), (self.one("PUT", "DELETE"), f"acl/{kind}/{id}", body))

    def other(self) -> Request:
        name, (_, path, imported) = self.name, self.catalog()
        position = {"Vec": [self.one(0, 1e308)] * 8, "Error": 1}
        return self.one(
            ("PUT", "coordinate/update", {"Node": name(), "Segment": name(), "Coord": position}),
            ("PUT", "internal/service-virtual-ip", {"Service": name(), "ManualVIPs": self.some(self.address)}),
            ("POST", "peering/token", {"PeerName": name()}),
            ("DELETE", f"peering/{escaped(name())}", None),
            ("PUT", f"operator/autopilot/configuration{self.one('', '?cas=0')}", {"MaxTrailingLogs": 2**64 - 1}),
            ("PUT", "connect/ca/configuration", {"Provider": "consul", "Config": {name(): name()}}),
            ("GET", f"agent/connect/ca/leaf/{escaped(name())}", None),
            *[(IMPORT, path, imported)] * 2,
        )
