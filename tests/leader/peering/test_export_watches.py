"""The watch keys of what a leader sends to its peers."""

import contextlib
from random import Random

from twisted.trial.unittest import SynchronousTestCase

from simulation.reads.recording import Recording
from tests import slow
from tests.api.methods.command_samples import PEER, SERVICES
from tests.api.methods.following import Server
from txconsul.errors import InvalidRequest
from txconsul.leader.peering import exports


@slow
class ExportWatchTests(SynchronousTestCase):
    """A stream sends a resource again whenever it may have changed."""

    def test_covered(self):
        """
        Computing an exported resource reads only data that the resource's watch keys cover, in each of 30 random
        states.
        """
        resources = [exports.ALL_SERVICES, exports.THE_BUNDLE, exports.THE_ADDRESSES]
        resources += [resource for name in SERVICES for resource in exports.resources_of(name)]
        server = Server(Random(1))
        for _ in range(30):
            server.write(10)
            for resource in resources:
                recording = Recording(server.store, exports.keys(server.store, resource, "dc1"))
                with contextlib.suppress(InvalidRequest):
                    exports.present_state(recording.store, PEER, resource, "dc1")
                self.assertEqual([*recording.uncovered], [], resource)
