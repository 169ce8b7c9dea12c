"""When a server may renew sessions without asking the others."""

from itertools import product
from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from txconsul.raft.runner.status import ConsensusStatus


class LeaseTests(SynchronousTestCase):
    def test_hasLease(self) -> None:
        """C{has_lease} needs both the leadership and a valid lease."""
        for leads, is_valid in product((False, True), repeat=2):
            status = Mock(is_leader=leads, core=Mock(lease_valid=Mock(return_value=is_valid)))
            self.assertIs(ConsensusStatus.has_lease(status), leads and is_valid)
