"""When autopilot removes a failed standby."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.raft.autopilot import AutopilotSettings, Known, NodeStatus, assess
from txconsul.raft.autopilot_zones import standby_removals
from txconsul.raft.stats import Stats
from txconsul.records.raft.log import Configuration, Server, Suffrage

ZONES = {"a1": "a", "b1": "b", "c1": "c", "c2": "c"}
SETTINGS = AutopilotSettings(zone_tag="zone")
REPORT = Stats(last_contact=0.0, last_term=1, last_index=1)


class StandbyRemovalTests(SynchronousTestCase):
    """Gossip has the standby C{c2} as failed, and the voter of its zone as alive."""

    def removed(self, *assessments):
        """Return the removed servers after assessments, each with the IDs of the servers that have reported."""
        servers = [
            Server(id=id, address=id, suffrage=Suffrage.NONVOTER if id == "c2" else Suffrage.VOTER) for id in ZONES
        ]
        configuration = Configuration(servers=tuple(servers))
        known = {id: Known(id, id, id, NodeStatus.FAILED if id == "c2" else NodeStatus.ALIVE) for id in ZONES}
        health = None
        for now, ids in enumerate(assessments):
            reports = dict.fromkeys(ids.split(), REPORT)
            health = assess(health, SETTINGS, configuration, known, reports, "a1", REPORT, now, ZONES)
        return [change.id for change in standby_removals(configuration, known.values(), health, SETTINGS, ())]

    def test_zoneWorks(self):
        """A failed standby is removed if the voter of its zone reports."""
        self.assertEqual(self.removed("a1 b1 c1", "a1 b1 c1"), ["c2"])

    def test_zoneLost(self):
        """A failed standby stays if the voter of its zone has stopped reporting."""
        self.assertEqual(self.removed("a1 b1 c1 c2", "a1 b1"), [])

    def test_newLeader(self):
        """A failed standby stays if the voter of its zone has never reported to this leader."""
        self.assertEqual(self.removed("a1 b1"), [])
