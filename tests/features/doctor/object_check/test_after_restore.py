"""After a restore, the command, the log and the doctor name the objects that do not work."""

from pathlib import Path

from twisted.logger import formatEvent, globalLogPublisher

from tests import slow
from tests.cli.invoking import FakeAgent, answer, invoke
from tests.features.doctor.faults import ROOT, FaultTestCase
from tests.features.doctor.object_check.states import ID, State


class RestoreTests(FaultTestCase):
    def restore(self, state):
        self.do(self.client, "PUT", "snapshot", state.archive())
        self.cluster.advance(5)

    def finding(self, token=ROOT):
        findings = self.do(self.client, "GET", "txconsul/diagnosis", token=token)["Findings"] or []
        return next((one["Cause"] for one in findings if one["Problem"] == "broken-objects"), None)

    @slow
    def test_untilRepaired(self):
        """
        After a restore with a broken policy, auth method and proxy, the log names each and the doctor reports them. The
        finding survives a change of leader, names no object to a token with only C{operator:read}, and goes with the
        last repair.
        """
        self.start()
        events = []
        globalLogPublisher.addObserver(events.append)
        self.addCleanup(globalLogPublisher.removeObserver, events.append)
        self.restore(State().policy("key {{").method("aws-iam").sidecar(port=9000))
        logged = [formatEvent(event) for event in events if "A restored" in event.get("log_format", "")]
        self.assertEqual([line.split(" does not work")[0][11:] for line in logged], ["policy", "auth method", "proxy"])
        self.assertIn('(auth method: 1, policy: 1, proxy: 1). The policy "p": It cannot be read', self.finding())
        self.do(self.client, "POST", "operator/raft/transfer-leader")
        self.do(self.client, "PUT", f"acl/policy/{ID}", {"Name": "p", "Rules": 'operator = "read"'})
        self.do(self.client, "PUT", "catalog/deregister", {"Node": "n"})
        self.cluster.advance(11)
        self.assertIsNot(self.cluster.leader(), self.leader)
        self.assertIn('(auth method: 1). The auth method "m"', self.finding())
        operator = self.do(self.client, "PUT", "acl/token", {"Policies": [{"ID": ID}]})["SecretID"]
        self.assertEqual(self.finding(operator), "A restored snapshot has objects that do not work (auth method: 1).")
        self.do(self.client, "DELETE", "acl/auth-method/m")
        self.cluster.advance(11)
        self.assertIsNone(self.finding())

    @slow
    def test_anotherRestore(self):
        """
        The finding about broken objects goes when another snapshot is restored whose objects work, even if one behaves
        differently than in Consul.
        """
        self.start(1)
        self.restore(State().method("aws-iam"))
        self.assertIsNotNone(self.finding())
        self.restore(State().policy('{"acl": "read",}').sidecar())
        self.assertIsNone(self.finding())

    def test_checkComesFirst(self):
        """
        C{snapshot restore} checks the archive before it sends it: the warning about a broken object appears although
        the file is deleted during the request.
        """
        path = Path(self.mktemp())
        path.write_bytes(State().method("aws-iam").archive())
        agent = FakeAgent({"PUT /v1/snapshot": lambda request: path.unlink() or answer()})
        self.assertIn("FAILS: auth method m", invoke("snapshot", "restore", str(path), agent=agent).err)

    def test_command(self):
        """
        C{snapshot restore} succeeds and warns on standard error about an object that does not work. An object that only
        behaves differently causes no warning.
        """
        path = Path(self.mktemp())
        for state, warning in (
            (State().policy('{"acl": "read",}'), ""),
            (State().method("aws-iam"), "FAILS: auth method m"),
        ):
            path.write_bytes(state.archive())
            outcome = invoke("snapshot", "restore", str(path), agent=FakeAgent({"PUT /v1/snapshot": answer()}))
            self.assertEqual((outcome.status, outcome.out), (0, b"Restored snapshot\n"))
            self.assertEqual(bool(outcome.err), bool(warning), outcome.err)
            self.assertIn(warning, outcome.err)
