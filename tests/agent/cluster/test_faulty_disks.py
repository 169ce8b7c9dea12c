"""What whole agents have acknowledged survives a power cut, and they stay usable on full or failing disks."""

from contextlib import ExitStack
from random import Random

from twisted.internet.defer import gatherResults
from twisted.logger import capturedLogs, formatEvent
from twisted.trial.unittest import SynchronousTestCase

from simulation.ordinary.faulty_disks import FaultyDisks
from simulation.ordinary.machine import OrdinaryMachine
from tests import slow
from tests.agent.cluster.restarted import ROOT, RestartCase
from txconsul.agent.local.registrations import REAP_SECONDS
from txconsul.testing import MemoryCluster

_WEB = {"Name": "web", "Port": 80, "Check": {"TTL": "1h"}, "Connect": {"SidecarService": {}}}
_CHECK = {"Name": "disk", "TTL": "1h"}
#: Each kind of change, in an order in which all have an effect.
_CHANGES = [
    ("service/register", _WEB),
    ("service/register", _WEB | {"Port": 81}),
    ("check/register", _CHECK),
    ("maintenance?enable=true", b""),
    ("service/maintenance/web?enable=true", b""),
    ("maintenance?enable=false", b""),
    ("service/maintenance/web?enable=false", b""),
    ("check/deregister/disk", b""),
    ("service/deregister/web", b""),
]


@slow
class ClientDiskTests(RestartCase):
    """A client agent with ACLs."""

    def status_of(self, path, body=b"", token=ROOT):
        return self.machine.ask("PUT", f"/v1/agent/{path}", body, {"X-Consul-Token": token}).status

    def registered(self):
        """Return the services and checks, without the results of the checks."""
        checks = self.ask(self.machine, "GET", "/v1/agent/checks")
        services = self.ask(self.machine, "GET", "/v1/agent/services")
        ports = {id: one["Port"] for id, one in services.items()}
        return ports, {id: (one["Notes"], one["ExposedPort"]) for id, one in checks.items()}

    def restart(self, power_cut):
        self.machine.kill()
        if power_cut:
            self.disks.cut_power(self.machine.directory)
        self.machine.start()
        self.cluster.advance(1)
        self.assertIsNone(self.machine.failure)

    def assertSurvives(self, message=None):
        before = self.registered(), self.machine.stored_id()
        self.restart(power_cut=True)
        self.assertEqual((self.registered(), self.machine.stored_id()), before, message)

    def warns(self):
        return "has not stored a change" in str(self.ask(self.machine, "GET", "/v1/txconsul/diagnosis"))

    def test_everything(self):
        """Every kind of state survives a power cut, and a start on a full disk. The tokens still work."""
        self.start_with_everything()
        before = self.registered()
        self.assertSurvives()
        self.disks.is_full = True
        self.restart(power_cut=False)
        self.assertEqual(self.registered(), before)
        self.assertFalse(self.warns())
        self.put("service/deregister/api-db")
        self.cluster.advance(5)
        self.assertNotIn("api-db", self.catalog())

    def test_eachChange(self):
        """
        Each kind of change to services, checks and maintenance mode survives a power cut right after its response.
        """
        self.start()
        for change in _CHANGES:
            self.put(*change)
            self.assertSurvives(change)

    def repeat_each_change(self, fails_sync, is_killed=False):
        self.start()
        for path, body in _CHANGES:
            self.disks.fails_sync = fails_sync
            self.assertEqual(self.status_of(path, body), 200 if "maintenance" in path else 500, path)
            self.disks.repair()
            if is_killed:
                self.restart(power_cut=False)
            self.assertEqual(self.status_of(path, body), 404 if is_killed and "deregister" in path else 200, path)
            self.assertSurvives(path)

    def test_repeatedAfterFailedSync(self):
        """A change whose sync has failed is durable when it was repeated."""
        self.repeat_each_change(lambda data: True)

    def test_repeatedAfterKill(self):
        """
        If the sync of a directory fails and the agent is then killed, the change survives a power cut once it has been
        repeated at the new process.
        """
        self.repeat_each_change(lambda data: not data, is_killed=True)

    def test_repeatedDeregistration(self):
        """A deregistration takes effect at once, fails for as long as the disk does, and needs permission each time."""
        self.start()
        self.put("service/register", _WEB)
        self.put("check/register", _CHECK)
        for path in ("check/deregister/disk", "check/deregister/service:web", "service/deregister/web"):
            self.disks.is_read_only = True
            self.assertEqual(self.status_of(path), 500)
            self.cluster.advance(REAP_SECONDS)
            self.assertNotIn(path.rpartition("/")[2], self.catalog())
            self.assertEqual(self.status_of(path), 500)
            self.disks.repair()
            self.assertEqual(
                [self.status_of(path, token=token) for token in ("anonymous", ROOT, ROOT)], [403, 200, 404]
            )
        self.assertSurvives()

    def test_drained(self):
        """Maintenance mode takes effect on a broken disk, with warnings, and is stored when the disk works again."""
        self.start()
        self.put("service/register", _WEB)
        for fault, path, id in [
            ("is_full", "maintenance", "_node_maintenance"),
            ("is_read_only", "service/maintenance/web", "_service_maintenance:web"),
        ]:
            setattr(self.disks, fault, True)
            self.put(f"{path}?enable=false")
            self.assertFalse(self.warns())
            with capturedLogs() as events:
                self.put(f"{path}?enable=true")
            self.assertIn("enabled, but this was not stored", str([*map(formatEvent, events)]))
            self.cluster.advance(REAP_SECONDS)
            self.assertIn(id, self.catalog())
            self.assertTrue(self.warns())
            self.disks.repair()
            self.cluster.advance(2 * REAP_SECONDS)
            self.assertFalse(self.warns())
            self.assertSurvives()

    def test_storedAtStop(self):
        """
        Maintenance mode that could not be stored on a full disk is stored when the agent stops after the disk has room
        again.
        """
        self.start()
        self.disks.is_full = True
        self.put("maintenance?enable=true")
        self.disks.repair()
        self.machine.stop()
        self.cluster.until(lambda: not self.machine.is_up)
        self.restart(power_cut=True)
        self.assertIn("_node_maintenance", self.registered()[1])

    def test_fewSyncs(self):
        """Registrations share the syncs of their directory. Repeated ones and the status of a TTL check need none."""
        self.start(cache={"persist": False})
        self.put("check/register", _CHECK)
        self.cluster.advance(5)
        self.disks.sync_seconds = 0.01
        for counts in (range(33, 38), [0]):
            self.disks.syncs = 0
            target = f"/v1/agent/service/register?token={ROOT}"
            sent = gatherResults([self.machine.request("PUT", target, {"Name": f"s{n}"}) for n in range(32)])
            self.put(f"check/pass/disk?note={len(counts)}")
            self.put("check/register", _CHECK)
            self.cluster.advance(2)
            self.assertEqual({response.status for response in self.successResultOf(sent)}, {200})
            self.assertIn(self.disks.syncs, counts)


@slow
class SecuredDiskTests(SynchronousTestCase):
    """The only server of a secured cluster and a client agent, both with real files."""

    def setUp(self):
        self.disks, self.cluster, stack = FaultyDisks(Random(1)), MemoryCluster(servers=0), ExitStack()
        self.addCleanup(stack.close)
        stack.enter_context(self.disks.mounted())
        self.machines, self.keys = [], []
        self.server = self.add(server=True, bootstrap_expect=1, kv_events={"enabled": True})
        self.token = (self.server.directory / "management.token").read_text().strip()
        invitation = self.disks.root / "invitation"
        invitation.write_text(self.ask(self.server, "PUT", "invitation", {"Role": "client"}).json()["Invitation"])
        self.client = self.add(invitation_file=str(invitation))

    def add(self, **settings):
        number = len(self.machines) + 1
        machine = OrdinaryMachine(
            self.cluster, self.disks, f"m{number}", f"10.0.1.{number}", {"secure": True, **settings}
        )
        self.addCleanup(machine.kill)
        self.machines.append(machine)
        self.start(machine)
        return machine

    def start(self, machine):
        machine.start()
        self.cluster.advance(15)
        self.assertIsNone(machine.failure)

    def ask(self, machine, method, path, body=b""):
        return machine.ask(method, f"/v1/{path}", body, {"X-Consul-Token": self.token})

    def write(self):
        """Write a key and a service through each agent."""
        self.keys.append(key := f"key{len(self.keys)}")
        for machine in self.machines:
            self.assertEqual(self.ask(machine, "PUT", f"kv/kept/{key}", b"v" * 9000).status, 200)
            self.assertEqual(self.ask(machine, "PUT", "agent/service/register", {"Name": key}).status, 200)

    def restart(self, power_cut):
        """Restart both agents, and check that they have all that was acknowledged."""
        for machine in self.machines:
            machine.kill()
            if power_cut:
                self.disks.cut_power(machine.directory)
        for machine in self.machines:
            self.start(machine)
            response = self.ask(machine, "GET", "kv/kept/?keys")
            self.assertEqual(response.status, 200, response.body)
            self.assertEqual(response.json(), [f"kept/{key}" for key in self.keys])
            self.assertEqual(sorted(self.ask(machine, "GET", "agent/services").json()), self.keys)

    def test_powerCut(self):
        """Credentials, keys and services survive, also after a kill, and after the restore of a snapshot."""
        for power_cut in (True, False, True):
            self.write()
            self.restart(power_cut)
        archive = self.ask(self.server, "GET", "snapshot").body
        self.assertEqual(self.ask(self.server, "PUT", "kv/kept/undone").status, 200)
        self.assertEqual(self.ask(self.server, "PUT", "snapshot", archive).status, 200)
        self.restart(power_cut=True)

    def test_full(self):
        """Both agents start on full disks, and write again when there is space."""
        self.write()
        self.disks.is_full = True
        self.restart(power_cut=False)
        self.restart(power_cut=False)
        self.disks.repair()
        self.cluster.advance(15)
        self.write()
        self.restart(power_cut=True)

    def test_failedSync(self):
        """Writes after a failed sync and a restart do not depend on the pages that were never written."""
        self.write()
        self.disks.fails_sync = lambda data: b"lost" * 100 in data
        self.server.request("PUT", f"/v1/kv/lost?token={self.token}", b"lost" * 5000).addErrback(lambda _: None)
        self.cluster.until(lambda: not self.server.is_up)
        self.disks.repair()
        self.restart(power_cut=False)
        self.write()
        self.restart(power_cut=True)
