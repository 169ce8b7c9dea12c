"""Which changes of objects a page of the history has."""

import json

from tests.api.methods.acl.permitted import EndpointTestCase


class NameTests(EndpointTestCase):
    def test_otherPolicy(self):
        """A request for one policy gets no change of another."""
        self.served.policy(2, "")
        rows = json.loads(self.call("History.List", kind="policy", name=b"p2").body)["Changes"]
        self.assertEqual([row["Name"] for row in rows if row["Action"] != "gap"], ["p2"])
