"""An agent with a real data directory and every kind of local state, in a simulated cluster with ACLs."""

from base64 import b64decode
from contextlib import ExitStack
from random import Random

from twisted.internet.task import deferLater
from twisted.trial.unittest import SynchronousTestCase

from simulation.ordinary.faulty_disks import FaultyDisks
from simulation.ordinary.machine import OrdinaryMachine
from txconsul.agent.checks import check_types
from txconsul.agent.tokens import agent_tokens
from txconsul.agent.watches import actions
from txconsul.features.envoy.proxies import proxy_state
from txconsul.records.health import PASSING, CheckResult
from txconsul.testing import MemoryCluster

ROOT = "11111111-2222-3333-4444-555555555555"
_ACL = {"enabled": True, "default_policy": "deny", "enable_token_persistence": True}
_EVERY = {"interval": "60s"}
#: The definitions of each type of check.
CHECKS = {
    "ttl": [{"ttl": "1h"}],
    "http": [{"http": f"http://127.0.0.1/{path}", **_EVERY} for path in "abc"],
    "tcp": [{"tcp": "127.0.0.1:80", **_EVERY}],
    "udp": [{"udp": "127.0.0.1:80", **_EVERY}],
    "grpc": [{"grpc": "127.0.0.1:80", **_EVERY}],
    "h2ping": [{"h2ping": "127.0.0.1:80", **_EVERY}],
    "script": [{"args": ["true"], **_EVERY}],
    "docker": [{"args": ["true"], "docker_container_id": "web", **_EVERY}],
    "plugin": [{"plugin": "redis", **_EVERY}],
    "alias": [{"alias_service": "file-db"}, {"alias_node": "server1"}],
    "os_service": [],  # it is refused
}


def _definitions(source: str):
    """Return services of all kinds, and checks of all types for a service and for the node."""
    typed = [one for kind in check_types._RUN_ORDER for one in CHECKS[kind]]
    sidecar = {"sidecar_service": {"proxy": {"expose": {"checks": True}}}}
    services = [
        {"name": f"{source}-db", "port": 81, "address": "10.9.9.9", "check": CHECKS["tcp"][0]},
        {"name": f"{source}-web", "port": 80, "tags": ["a"], "meta": {"b": "c"}, "checks": typed, "connect": sidecar},
        {"name": f"{source}-native", "port": 82, "connect": {"native": True}},
        *({"name": f"{source}-{kind}", "kind": kind, "port": 83} for kind in proxy_state.KINDS if "gate" in kind),
    ]
    return services, [{"name": f"{source}-{number}", **one} for number, one in enumerate(typed)]


def _for_api(value):
    """Return a definition with keys that the HTTP API accepts."""
    if isinstance(value, dict):
        return {key.replace("_", ""): _for_api(item) for key, item in value.items()}
    return [_for_api(item) for item in value] if isinstance(value, list) else value


def _without_indexes(value):
    """Leave out what the servers assign anew to a node that was removed: indexes and virtual addresses."""
    if isinstance(value, dict):
        return {key: _without_indexes(item) for key, item in value.items() if not key.endswith(("Index", "-virtual"))}
    return [_without_indexes(item) for item in value] if isinstance(value, list) else value


class _Target:
    """Stands for a check of any type."""

    def __init__(self, case, options):
        self._case, self._name, self._clock = case, options.definition.name, options.environment.network.clock

    def run(self):
        case = self._case
        case.runs.append((case.cluster.clock.now, self._name))
        return deferLater(self._clock, case.check_seconds, lambda: CheckResult(status=case.status, output="checked"))

    def stop(self):
        pass


class RestartCase(SynchronousTestCase):
    """
    @ivar status: the result of all checks that run at an interval, which comes after C{check_seconds}.
    @ivar runs: the time and the name of each run of a check.
    @ivar handled: the payloads of the events for which the agent's watch has called its handler.
    """

    def setUp(self):
        self.status, self.check_seconds, self.runs, self.handled = PASSING, 2.0, [], []
        self.patch(check_types, "_MAKERS", dict.fromkeys(check_types._MAKERS, lambda options: _Target(self, options)))
        self.patch(check_types, "find_plugin", lambda name, given: None)
        self.patch(actions, "_program_handler", lambda *_: self._handle)
        self.disks = disks = FaultyDisks(Random(1))
        stack = ExitStack()
        self.addCleanup(stack.close)
        stack.enter_context(disks.mounted())
        acl = {**_ACL, "tokens": {"initial_management": ROOT, "agent": ROOT}}
        self.cluster = MemoryCluster(configuration={"acl": acl}).start()
        self.server = self.cluster["server1"]
        self.addCleanup(self.server.kill)
        configuration = {
            "acl": _ACL,
            "retry_join": ["server1"],
            "enable_script_checks": True,
            "check_update_interval": "0s",
            "leave_on_terminate": False,
            "watches": [{"type": "event", "args": ["deploy"], "token": ROOT}],
        }
        self.machine = OrdinaryMachine(self.cluster, disks, "worker", "10.0.1.1", configuration)
        self.addCleanup(self.machine.kill)
        self.targets = set()

    async def _handle(self, change):
        self.handled += [b64decode(event["Payload"]).decode() for event in change.data]
        return True

    def ask(self, agent, method, target, body=b""):
        """Send a request that must succeed, and return its JSON."""
        self.targets.add(target)
        response = agent.ask(method, target, body, {"X-Consul-Token": ROOT})
        self.assertEqual(response.status, 200, (target, response.body))
        return response.json() if response.body else None

    def put(self, path, body=b""):
        """Change the agent's state."""
        self.ask(self.machine, "PUT", f"/v1/agent/{path}", body)

    def fire(self, payload):
        """Fire an event at the server."""
        self.ask(self.server, "PUT", "/v1/event/fire/deploy", payload)

    def start(self, **configuration):
        """Start the agent for the first time, and give it its tokens."""
        self.machine.configuration |= configuration
        self.machine.start()
        self.cluster.advance(1)
        self.assertIsNone(self.machine.failure)
        for kind in sorted(set(agent_tokens._KINDS.values())):
            self.put(f"token/{kind}", {"Token": "recovery" if kind == "agent_recovery" else ROOT})

    def start_with_everything(self, **configuration):
        """Start the agent, and give it every kind of state by files and by the API, except the node's maintenance."""
        defaults = {"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}}
        self.ask(self.server, "PUT", "/v1/config", defaults)
        services, checks = _definitions("file")
        self.start(services=services, checks=checks, **configuration)
        services, checks = _definitions("api")
        for service in [{"name": "removed"}, *services]:
            self.put("service/register", _for_api(service))
        for check in [{"name": "removed", "ttl": "1h"}, *checks]:
            self.put("check/register", _for_api(check))
        self.put("service/deregister/removed")
        self.put("check/deregister/removed")
        for source in ("file", "api"):
            self.put(f"service/maintenance/{source}-native?enable=true&reason=why")
        self.put("check/pass/file-0?note=one")
        self.put("check/update/api-0", {"Status": PASSING, "Output": "two"})
        self.put("check/warn/service:file-web:1?note=three")
        self.put("check/fail/service:api-web:1?note=four")
        self.cluster.advance(70)

    def catalog(self):
        """Return the node's services and checks in the catalog, without its name and the check for gossip."""
        node = self.machine.node_name
        services = (self.ask(self.server, "GET", f"/v1/catalog/node/{node}") or {}).get("Services", {})
        checks = self.ask(self.server, "GET", f"/v1/health/node/{node}")
        return services | self._without_node(one for one in checks if one["CheckID"] != "serfHealth")

    def shown(self):
        """Return what the catalog and the agent show, without the node's name and without indexes."""
        own = self.ask(self.machine, "GET", "/v1/agent/services")
        own |= self._without_node(self.ask(self.machine, "GET", "/v1/agent/checks").values())
        return _without_indexes({f"agent's {id}": one for id, one in own.items()} | self.catalog())

    def _without_node(self, checks):
        return {one["CheckID"]: one | {"Node": one["Node"] == self.machine.node_name} for one in checks}

    def assertSame(self, before, after):
        """Compare two results of L{catalog} or L{shown}, and name the fields that differ."""
        self.assertEqual(sorted(before), sorted(after))
        fields = [(id, key) for id in before for key in before[id] | after[id]]
        pairs = [(id, key, before[id].get(key), after[id].get(key)) for id, key in fields]
        self.assertFalse([pair for pair in pairs if pair[2] != pair[3]])
