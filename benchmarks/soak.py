"""
Kinds of churn for L{benchmarks.endurance}.

Everything has a new name, is read at a server and a client agent, and is deleted again, so the state does not grow.
"""

import socket
from contextlib import closing
from typing import NamedTuple

from twisted.names import dns

from benchmarks.agents import DNS_PORT
from benchmarks.secured import READ_CATALOG, Connection, Datacenter, SecuredAgent


class Agents(NamedTuple):
    """One thread's connections to a server and a client agent, which C{both} lists."""

    datacenter: Datacenter
    both: list[SecuredAgent]
    server: Connection
    client: Connection

    def read(self, path: str, token: str = "") -> None:
        """Read at both agents."""
        self.server.get(path, token)
        self.client.get(path, token)


def tokens(agents: Agents, name: str) -> None:
    """A token with a service identity of its own."""
    token = agents.client.put("acl/token", {"ServiceIdentities": [{"ServiceName": name}]})
    agents.read("catalog/services", token["SecretID"])
    agents.client.delete(f"acl/token/{token['AccessorID']}")


def policies(agents: Agents, name: str) -> None:
    """A token with a policy of its own."""
    rules = f'{READ_CATALOG}key_prefix "{name}/" {{ policy = "write" }}'
    policy = agents.client.put("acl/policy", {"Name": name, "Rules": rules})
    token = agents.client.put("acl/token", {"Policies": [{"ID": policy["ID"]}]})
    agents.read("health/service/consul", token["SecretID"])
    agents.client.delete(f"acl/token/{token['AccessorID']}")
    agents.client.delete(f"acl/policy/{policy['ID']}")


def sessions(agents: Agents, name: str) -> None:
    """A session that holds a key. Keys are used again, since the tombstone of each stays for 15 minutes."""
    session = agents.client.put("session/create", {"Name": name, "TTL": "1h", "Behavior": "delete", "LockDelay": "1ms"})
    key = f"kv/locks/{name[-3:]}"
    agents.client.put(f"{key}?acquire={session['ID']}", name.encode())
    agents.read(key)
    agents.read(f"session/info/{session['ID']}")
    agents.client.put(f"session/destroy/{session['ID']}")


def nodes(agents: Agents, name: str) -> None:
    """A node in the catalog with a service and a check, found by HTTP and DNS."""
    check = {"CheckID": name, "Name": name, "ServiceID": name, "Status": "passing"}
    service = {"Service": name, "Port": 80, "Tags": [name]}
    agents.client.put("catalog/register", {"Node": name, "Address": "127.0.0.2", "Service": service, "Check": check})
    agents.read(f"health/service/{name}")
    agents.read(f"catalog/node/{name}")
    query = dns.Message()
    query.addQuery(f"{name}.service.consul".encode(), dns.SRV)
    for agent in agents.both:
        with socket.socket(type=socket.SOCK_DGRAM) as udp:
            udp.settimeout(60)
            udp.sendto(query.toStr(), (agent.host, DNS_PORT))
            udp.recv(4096)
    agents.client.put("catalog/deregister", {"Node": name})


def services(agents: Agents, name: str) -> None:
    """A service with a TTL check at the client agent."""
    agents.client.put("agent/service/register", {"Name": name, "Port": 80, "Check": {"TTL": "1h"}})
    agents.client.put(f"agent/check/pass/service:{name}")
    agents.read(f"health/checks/{name}")
    agents.client.put(f"agent/service/deregister/{name}")


def entries(agents: Agents, name: str) -> None:
    """Config entries of a service."""
    agents.client.put("config", {"Kind": "service-defaults", "Name": name, "Protocol": "http"})
    agents.client.put(f"connect/intentions/exact?source=web&destination={name}", {"Action": "allow"})
    agents.read(f"discovery-chain/{name}")
    agents.client.delete(f"config/service-intentions/{name}")
    agents.client.delete(f"config/service-defaults/{name}")


def queries(agents: Agents, name: str) -> None:
    """Blocking queries that time out, each on a TLS connection of its own."""
    for agent in agents.both:
        with closing(agents.datacenter.connect(agent)) as connection:
            connection.get(f"kv/{name}?index=999999999&wait=1ms")
            connection.get(f"health/service/{name}?index=999999999&wait=1ms")


KINDS = (tokens, policies, sessions, nodes, services, entries, queries)
