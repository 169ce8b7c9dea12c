"""Two datacenters that have the data of the route samples."""

import base64
import gzip
import json
import re
from itertools import count
from typing import Any

from tests.agent.certificates.issued import CLIENT, FOREIGN_SERVER, SERVER, VERIFIED, Files
from tests.api.http.route_samples import (
    AGENT_DATA,
    DATA,
    RULES,
    Request,
    Sample,
    Scope,
    path,
    signing_variables,
)
from txconsul.net.http_client.http1 import Response
from txconsul.testing import MemoryAgent, MemoryCluster

ROOT = "7d1c5a0e-9a0f-4c1e-8f43-0c6d4f1f2b6a"
#: What differs between two requests to the same agent, and the prefix that each forwarding agent adds to an error.
VARIABLE = re.compile(
    r"""
    [0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12} | \d{4}-\d\d-\d\dT[\d:.]+Z | 777\d{4}
    | -?\d\.\d{6,}(e-\d+)? | 1e-05 | &dc=dc1 | at\ index\ \d+
    | "(\w*Index|\w*Hash|LastContact|PeeringToken|ExpiresAt)":\s*("[^"]*"|\d+)
    | (rpc\ error\ making\ call:\ )+
    """,
    re.VERBOSE,
)
#: Only the presence of these headers is compared.
VARIABLE_HEADERS = ("date", "content-length", "x-consul-index", "x-consul-lastcontact", "age", "x-cache")


def comparable(response: Response) -> tuple[int, dict[str, str], str]:
    """A response without what is variable."""
    headers = {
        name: "" if name in VARIABLE_HEADERS else VARIABLE.sub("", value) for name, value in response.headers.items()
    }
    body = gzip.decompress(response.body) if headers.pop("content-encoding", "") else response.body
    if "json" in headers.get("content-type", "") and body and "ndjson" not in headers["content-type"]:
        body = json.dumps(json.loads(body), sort_keys=True).encode()
    is_archive = body.startswith(b"\x1f\x8b")
    return response.status, headers, "" if is_archive else VARIABLE.sub("", body.decode(errors="replace"))


class SampleTestCase(Files):
    """Two datacenters with TLS, gossip encryption and default deny."""

    def start(self, replicates_tokens: bool = True, far_client: bool = False) -> None:
        """Start the agents, and write the data of the samples."""
        tokens = {"initial_management": ROOT, "agent": ROOT, "replication": ROOT}
        replication = {"enable_token_replication": replicates_tokens}
        configuration = {
            "primary_datacenter": "dc1",
            "acl": {"enabled": True, "default_policy": "deny", "tokens": tokens, **replication},
            "encrypt": base64.b64encode(bytes(range(32))).decode(),
            "ports": {"grpc_tls": 8503},
        }
        self.cluster = cluster = MemoryCluster(datacenters=("dc1", "dc2"), configuration=configuration)
        self.agents = [cluster["server1"], cluster.add(), cluster.add(server=False), cluster["dc2-server1"]]
        if far_client:
            self.agents.append(cluster.add(server=False, datacenter="dc2"))
        for agent, certificate in zip(self.agents, (SERVER, SERVER, CLIENT, FOREIGN_SERVER, CLIENT), strict=False):
            agent.configuration["tls"] = {"internal_rpc": {**self.files(certificate), **VERIFIED}}
            if agent.configuration["server"]:
                agent.configuration["kv_events"] = {"enabled": True}
        cluster.start()
        self.addCleanup(cluster.stop)
        cluster.advance(30)
        self.assertEqual([agent.leads for agent in self.agents[:4]], [True, False, False, True])
        self.variables = signing_variables()
        self.numbers = count(7770000)
        for request in DATA:
            self.prepare(self.agents[0], request)
        for agent in self.agents:
            for request in AGENT_DATA:
                self.prepare(agent, request)
        self.limited, self.powerless = self.token("limited", RULES), self.token("powerless", "")
        self.variables["$LIMITED"] = self.limited
        cluster.advance(30)

    def token(self, name: str, rules: str) -> str:
        """Create a token. @return: its secret."""
        self.prepare(self.agents[0], ("PUT", "acl/policy", {"Name": name, "Rules": rules}))
        secret: str = self.prepare(self.agents[0], ("PUT", "acl/token", {"Policies": [{"Name": name}]}))["SecretID"]
        return secret

    def send(self, agent: MemoryAgent, request: Request, secret: str) -> Response:
        """Send a request with the present values of the variables."""
        method, target, body = request
        if isinstance(body, dict | list):
            body = json.dumps(body)
        for name, value in self.variables.items():
            target, body = target.replace(name, value), body and body.replace(name, value)
        return agent.ask(method, path(target), body, {"X-Consul-Token": secret, "Accept-Encoding": "gzip"})

    def prepare(self, agent: MemoryAgent, request: Request) -> Any:
        """Write with the management token. @return: the response's JSON."""
        response = self.send(agent, request, ROOT)
        self.assertEqual(response.status, 200, (request, response.text))
        return json.loads(
            (gzip.decompress(response.body) if "content-encoding" in response.headers else response.body) or "null"
        )

    def response(self, agent: MemoryAgent, sample: Sample, secret: str) -> tuple[int, dict[str, str], str]:
        """Send a sample to an agent."""
        self.variables["$N"] = str(next(self.numbers))
        if sample.before is not None:
            created = self.prepare(self.agents[0], sample.before)
            if isinstance(created, dict):
                self.variables["$ID"] = (
                    created.get("ID") or created.get("AccessorID") or created.get("PeeringToken", "")
                )
        target = sample.target
        if sample.scope is Scope.FEDERATION and agent in self.agents[3:]:
            target += "&dc=dc1" if "?" in target else "?dc=dc1"
        return comparable(self.send(agent, (sample.method, target, sample.body), secret))
