"""Follows the remedies that change or delete a stored object."""

from tests import slow
from tests.features.doctor.faults import FaultTestCase, SecuredFaultTestCase
from tests.remedies import follows
from tests.remedies.following import Following
from txconsul.remedies import objects

UNTESTED = {
    objects.correct_restored_objects: "its steps are those of migrate check for each object",
    objects.correct_binding_rule: "the correction depends on the rule",
    objects.correct_config_entry: "the correction depends on the entry",
}


class CommonObjects(Following):
    @follows(objects.lift_rate_limit)
    def test_rateLimit(self):
        """The advised command deletes a rate limit, although that limit refuses all other requests."""
        self.start(1)
        self.acknowledge()
        entry = {"Kind": "rate-limit", "Name": "global", "Config": {"Priority": True, "ReadRate": 0, "WriteRate": 0}}
        self.leader.ask("PUT", "/v1/config", entry, {"X-Consul-Token": self.token})
        self.run_commands(self.until_found(self.client, "rate-limited"), self.client)
        self.until_found(self.client, None)
        self.assertUnharmed()


@slow
class ObjectTests(CommonObjects, FaultTestCase):
    pass


@slow
class SecuredObjectTests(CommonObjects, SecuredFaultTestCase):
    pass
