"""A server in memory that runs the samples of the routes, for the HTTP reference and its tests."""

import json

from tests.api.http.route_samples import AGENT_DATA, DATA, Request, Sample, path, signing_variables
from txconsul.net.http_client.response import Response
from txconsul.testing import MemoryCluster

_TOKEN = "7d1c5a0e-9a0f-4c1e-8f43-0c6d4f1f2b6a"
_INVITATION = "PUT", "invitation", {"Role": "server", "TTL": "2h"}
_SECURED_READS = ("invitations", "operator/agents", "operator/authority", "operator/keyring/rotation", "txconsul/ui/a")
_NOT_RUN = {
    "CheckID": "http",
    "Name": "http",
    "ServiceID": "web",
    "Definition": {"HTTP": "http://192.0.2.1/", "Interval": "10s"},
}

#: Further samples, which C{route_samples} lacks because their responses depend on the agent or on earlier requests.
SINGLE_SERVER_SAMPLES = [
    *(Sample("GET", target) for target in ("/livez", "/readyz", "config/service-intentions")),
    Sample("GET", "txconsul/kv/history?key=shop/a"),
    *(Sample("GET", f"txconsul/history?limit=1{more}") for more in ("", "&kind=key&prefix=shop/&content=true")),
    Sample("GET", "txconsul/kv/deletions?prefix=shop/", before=("DELETE", "kv/shop/b/c", b"")),
    Sample(
        "GET",
        "txconsul/health/not-run?service=web",
        before=("PUT", "catalog/register", {"Node": "one", "SkipNodeUpdate": True, "Check": _NOT_RUN}),
    ),
    Sample("GET", "txconsul/health/changes?service=web-local", before=("PUT", "agent/check/warn/ttl", b"")),
    Sample("GET", "agent/checks", before=("PUT", "agent/check/pass/ttl", b"")),
    Sample("GET", "event/list", before=("PUT", "event/fire/deploy", "v1")),
    Sample("GET", "query/web/execute"),
    Sample("PUT", "txn", [{"KV": {"Verb": "set", "Key": "shop/size", "Value": "TQ=="}}]),
    Sample("PUT", "kv/shop/colour", "blue"),
    Sample("PUT", "connect/ca/rotation"),
]
#: For the routes of secured clusters, and that of the UI.
SECURED_SAMPLES = [
    Sample(*_INVITATION),
    Sample("DELETE", "invitation/$ID", before=_INVITATION),
    *(Sample("PUT", target) for target in ("operator/keyring/rotation", "operator/authority/rotate")),
    *(Sample("GET", target) for target in _SECURED_READS),
    Sample("DELETE", "operator/agent/client1"),
    Sample("GET", "operator/secrets"),
    Sample("PUT", "operator/secrets", {"SecretID": "aaaaaaaa-1111-4111-8111-111111111111"}),  # it ends the token
]


class SampleServer:
    """A running server whose ACLs deny by default. Stop its C{cluster} at the end."""

    def __init__(self, *, is_secured: bool = False) -> None:
        """Start a secured cluster with a client agent, or else a server with the data of the samples."""
        self._variables = {**signing_variables(), "$LIMITED": _TOKEN, "$N": "0"}
        if is_secured:
            self.cluster = MemoryCluster(1, 1, secure=True, configuration={"ui_config": {"enabled": True}})
            self.cluster.start().advance(3)
            self._token = self.cluster.management_token
            return
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": _TOKEN, "agent": _TOKEN}}
        configuration = {"acl": acl, "encrypt": "A" * 43 + "=", "kv_events": {"enabled": True}}
        self.cluster, self._token = MemoryCluster(configuration={**configuration, "ports": {"grpc_tls": 8503}}), _TOKEN
        self.cluster.start().advance(30)
        for request in (*DATA, *AGENT_DATA):
            assert self.send(request).status == 200, request
        self.cluster.advance(30)

    def _fill(self, request: Request) -> Request:
        method, target, body = request
        body = json.dumps(body) if isinstance(body, dict | list) else body
        for name, value in self._variables.items():
            target, body = target.replace(name, value), body and body.replace(name, value)
        return method, path(target), body

    def send(self, request: Request, token: str = "") -> Response:
        """Send a request with the present values of the variables. @raise TimeoutError: its response does not end."""
        sent = self.cluster["server1"].request(*self._fill(request), {"X-Consul-Token": token or self._token})
        return self.cluster.result(sent, 60)

    def prepare(self, sample: Sample) -> Request:
        """Create what a sample needs, and return its request."""
        self._variables["$N"] = str(int(self._variables["$N"]) + 1)
        if sample.before and isinstance(made := json.loads(self.send(sample.before).body or "null"), dict):
            self._variables["$ID"] = made.get("ID") or made.get("AccessorID") or made.get("PeeringToken", "")
        return self._fill(sample[:3])

    def response(self, sample: Sample) -> Response:
        """Create what a sample needs, and send it."""
        return self.send(self.prepare(sample))
