"""Random writes for L{truth}. They use the few names that the reads of L{tests.api.http.route_samples} ask for."""

from tests.api.http.route_samples import RULES

NODES = ("one", "two", "three", "hidden", "a.b", "ext")
#: By name: the secrets of the tokens whose permissions change. They are also their accessor IDs, with another digit.
TOKENS = {name: f"0000000{number}-aaaa-4aaa-8aaa-000000000000" for number, name in enumerate(("app", "ops", "dns"), 1)}
ANONYMOUS = "00000000-0000-0000-0000-000000000002"
_READ_NODES = 'node_prefix "" { policy = "read" } '
#: The first ones permit most.
RULE_SETS = (
    RULES,
    _READ_NODES + 'service_prefix "" { policy = "write" } query_prefix "" { policy = "read" }',
    _READ_NODES + 'service "web" { policy = "read" } key_prefix "shop/b" { policy = "read" }',
    'node "one" { policy = "read" } service_prefix "" { policy = "read" }',
    _READ_NODES,
    "",
)


def accessor(name):
    """The accessor ID of one of L{TOKENS}."""
    return TOKENS[name][:-1] + "1"


def token(name, **links):
    """The body that creates or updates one of L{TOKENS}."""
    return {"AccessorID": accessor(name), "SecretID": TOKENS[name], **(links or {"Policies": [{"Name": name}]})}


def _address(rng):
    return f"192.0.2.{rng.randint(1, 3)}"


def _service(rng):
    upstreams = [{"DestinationName": "db", "LocalBindPort": 1}][: rng.randint(0, 1)]
    proxy = {"DestinationServiceName": rng.choice(("web", "web", "db")), "Upstreams": upstreams}
    service = rng.choice(
        (
            {"Service": "web"},
            {"Service": "web"},
            {"Service": "db", "ID": rng.choice(("db", "web"))},
            {"Service": "web", "ID": "web-2", "Connect": {"Native": True}},
            {"Service": "web-proxy", "Kind": "connect-proxy", "Proxy": proxy},
            {"Service": "edge", "Kind": "ingress-gateway"},
            {"Service": "exit", "Kind": "terminating-gateway"},
        )
    )
    ports = {"Port": rng.choice((80, 81))}
    if "Kind" not in service and "Connect" not in service and rng.random() < 0.2:
        ports = {"Ports": [{"Name": "http", "Port": rng.choice((80, 81)), "Default": True}]}
    tags = rng.sample(("one", "two", "a.b"), rng.randint(0, 2))
    return {**service, **ports, "Tags": tags, "Address": rng.choice(("", "", _address(rng), "2001:db8::1"))}


def registration(rng):
    """A node with a service and a check."""
    node, service = rng.choice(NODES), _service(rng)
    id = service.get("ID", service["Service"])
    status = rng.choice(("passing", "passing", "passing", "warning", "critical"))
    check = {"CheckID": id, "Name": id, "Status": status, "ServiceID": id}
    body = {
        "Node": node,
        "Address": "one.node.consul" if node == "ext" else _address(rng),
        "NodeMeta": {"rack": rng.choice(("one", "two"))},
        "SkipNodeUpdate": rng.random() < 0.5,
    }
    parts = (
        {"Service": service, "Check": check},
        {"Service": service, "Check": check},
        {"Service": service},
        {"Check": {"CheckID": "node", "Name": "node", "Status": status}},
        {"SkipNodeUpdate": False},
    )
    return "PUT", "catalog/register", {**body, **rng.choice(parts)}


def _deregistration(rng):
    id = rng.choice(("web", "db", "web-2", "web-proxy", "edge", "exit", "node"))
    part = rng.choice(({}, {"ServiceID": id}, {"ServiceID": id}, {"CheckID": id}))
    return "PUT", "catalog/deregister", {"Node": rng.choice(NODES), **part}


def _config_entry(rng):
    name, protocol = rng.choice(("web", "db")), rng.choice(("tcp", "http"))
    listener = {"Port": rng.choice((80, 81)), "Protocol": protocol, "Services": [{"Name": rng.choice((name, "*"))}]}
    kind, name, fields = rng.choice(
        (
            ("service-defaults", name, {"Protocol": protocol, "MeshGateway": {"Mode": rng.choice(("", "local"))}}),
            ("proxy-defaults", "global", {"Config": {"protocol": protocol}}),
            ("service-resolver", name, {"ConnectTimeout": f"{rng.randint(1, 9)}s"}),
            ("service-resolver", "web", {"Redirect": {"Service": "db"}}),
            ("ingress-gateway", "edge", {"Listeners": [listener]}),
            ("terminating-gateway", "exit", {"Services": [{"Name": rng.choice((name, "*"))}]}),
            ("exported-services", "default", {"Services": [{"Name": name, "Consumers": [{"Peer": "east"}]}]}),
        )
    )
    if rng.random() < 0.25:
        return "DELETE", f"config/{kind}/{name}", b""
    return "PUT", "config", {"Kind": kind, "Name": name, **fields}


def _intention(rng):
    names = ("web", "db", "*")
    target = f"connect/intentions/exact?source={rng.choice(names)}&destination={rng.choice(names)}"
    return rng.choice(("PUT", "PUT", "DELETE")), target, {"Action": rng.choice(("allow", "deny"))}


def _key(rng):
    key = rng.choice(("shop/a", "shop/b/c", "shop/none", "private/a"))
    if rng.random() < 0.3:
        return "DELETE", rng.choice((f"kv/{key}", "kv/shop/b?recurse")), b""
    return "PUT", f"kv/{key}", str(rng.randint(1, 9))


def _coordinate(rng):
    coordinate = {"Vec": [rng.random()] * 8, "Error": 1.5, "Height": 0.001}
    return "PUT", "coordinate/update", {"Node": rng.choice(NODES), "Coord": coordinate}


#: By name: what is special about a prepared query.
QUERIES = {
    "far": {"Service": {"Service": "far", "Failover": {"Datacenters": ["dc2"]}}},
    "nearest": {"Service": {"Service": "db", "OnlyPassing": True, "Failover": {"NearestN": 1}}},
    "imported": {"Service": {"Service": "web", "Peer": "east"}},
    "mesh": {"Service": {"Service": "db", "Connect": True}},
    "trusted": {"Service": {"Service": "web", "Near": "_agent"}, "Token": TOKENS["ops"]},
    "any.": {"Service": {"Service": "${name.suffix}"}, "Template": {"Type": "name_prefix_match"}},
}


def random_write(rng, ids):
    """@param ids: of the prepared queries, by name."""

    def query(rng):
        name = rng.choice([*QUERIES])
        body = {"Name": name, **QUERIES[name], "DNS": {"TTL": f"{rng.randint(1, 9)}s"}}
        return "PUT", f"query/{ids[name]}", body

    kinds = (registration, _deregistration, _config_entry, _intention, _key, _coordinate, query)
    return rng.choices(kinds, (10, 4, 5, 2, 2, 1, 1))[0](rng)


def permission_change(rng, ids):
    """@param ids: of the policies, which have the names of L{TOKENS}, and of the role C{shared}."""
    name, other = rng.choice([*TOKENS]), {"Policies": [{"Name": rng.choice([*TOKENS])}]}
    policy = "PUT", f"acl/policy/{ids[name]}", {"Name": name, "Rules": rng.choice(RULE_SETS)}
    links = rng.choice((other, {"Roles": [{"Name": "shared"}]}, {"ServiceIdentities": [{"ServiceName": "web"}]}))
    return rng.choice(
        (
            *[policy] * 4,
            ("PUT", f"acl/role/{ids['shared']}", {"Name": "shared", **other}),
            ("PUT", f"acl/token/{accessor(name)}", token(name, **links)),
            ("PUT", f"acl/token/{ANONYMOUS}", links),
            ("DELETE", f"acl/token/{accessor(name)}", b""),
        )
    )
