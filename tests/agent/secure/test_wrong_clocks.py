"""The leader's clean-ups with wrong clocks and a restart."""

from tests import slow
from tests.agent.secure.operated import DAY, OperatedTestCase
from txconsul.leader import waits
from txconsul.leader.mesh import ca
from txconsul.leader.secure import removal, root_rotation

#: Each wait is shortened to so many seconds.
WAIT_SECONDS = 240.0


class CleanUpTests(OperatedTestCase):
    """An agent is gone, another one is removed, and both kinds of roots are replaced."""

    def kept(self):
        """Return for each clean-up whether it has not happened yet."""
        state, mesh = self.state(), self.get(self.cluster.leader(), "/v1/connect/ca/roots")
        return {
            "agent": all(row.name != "client1" for row in state.removed.values()),
            "key": any(row.name == "client2" for row in state.removed.values()),
            "agents' root": len(state.cluster.authority.roots) > 1,
            "mesh's root": len(mesh["Roots"]) > 1,
        }

    @slow
    def test_observed_time(self):
        """
        Jumps of the clock by 400 days do not trigger the clean-up of gone agents, removed keys and old roots early. The
        time already waited survives a restart, so all clean-ups happen on schedule.
        """
        self.patch(removal, "GONE_SECONDS_MAX", WAIT_SECONDS)
        self.patch(removal, "LAST_CERTIFICATE_SECONDS", WAIT_SECONDS)
        self.patch(root_rotation, "LAST_CERTIFICATE_SECONDS", WAIT_SECONDS)
        self.patch(ca.CertificateAuthority, "_leaf_seconds", lambda authority: WAIT_SECONDS / 2)
        for module in (ca, root_rotation, removal):
            self.patch(module, "CHECK_SECONDS", 10.0)
        self.patch(ca, "CLOCK_CHECK_SECONDS", 10.0)
        self.patch(removal, "SEARCH_SECONDS", 10.0)
        self.patch(waits, "STORE_SECONDS", 5.0)
        cluster = self.start(1, 2)
        server = cluster["server1"]
        self.step_clocks(800 * DAY)
        cluster.advance(20)
        self.ask(cluster["client1"], "PUT", "/v1/agent/leave")
        self.command(server, "remove-agent", "client2")
        self.command(server, "rotate-authority")
        settings = self.get(server, "/v1/connect/ca/configuration")
        settings["Config"].update(PrivateKeyType="ec", PrivateKeyBits=384)
        self.ask(server, "PUT", "/v1/connect/ca/configuration", settings)
        for days in (-400, 400, 400, -400):
            self.step_clocks(days * DAY)
            cluster.advance(40)
        cluster.advance(30)
        server.kill()
        server.start()
        cluster.advance(20)
        self.assertTrue(all(self.kept().values()), self.kept())
        cluster.advance(WAIT_SECONDS / 2)
        self.assertFalse(any(self.kept().values()), self.kept())
