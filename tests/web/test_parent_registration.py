"""What the parent of uvicorn's workers sends to its agent."""

import os
import tempfile

from twisted.trial.unittest import SynchronousTestCase

from txconsul.client.errors import Refused
from txconsul.client.web.parent_registration import PARENT_STOPS, WORKER_ENDS, WORKER_SERVES, ParentRegistration
from txconsul.client.worker_lock import WorkerLock

RENEW, DEREGISTER = "/v1/agent/check/pass/service:web", "/v1/agent/service/deregister/web"
SILENCE = [None] * 50


class Surroundings:
    """The parent's client, socket and clock. The event None is a timeout."""

    def __init__(self, events, error):
        self.events, self.error, self.paths, self.seconds = [*events, PARENT_STOPS], error, [], 0

    def settimeout(self, seconds):
        self.timeout = seconds

    def recv(self, size):
        if event := self.events.pop(0):
            return event
        self.seconds += self.timeout
        raise TimeoutError

    def request(self, method, path):
        self.paths.append(path.replace("%3A", ":"))
        if self.error:
            raise self.error


class ParentTests(SynchronousTestCase):
    def setUp(self):
        self.patch(tempfile, "tempdir", os.path.abspath(os.path.dirname(self.mktemp())))

    def requests(self, *events, error=None):
        around = Surroundings(events, error)
        ParentRegistration(around, "web", WorkerLock("web"), lambda: around.seconds).hold(around)
        return around.paths

    def test_bounded(self):
        """
        If a worker ends and no new one starts, the parent renews the instance's check 10 times and then stops. The
        instance is deregistered when the parent ends.
        """
        self.assertEqual(self.requests(WORKER_SERVES, WORKER_ENDS, *SILENCE), [RENEW] * 10 + [DEREGISTER])

    def test_replaced(self):
        """The parent stops renewing the instance's check as soon as a new worker serves."""
        self.assertEqual(self.requests(WORKER_SERVES + WORKER_ENDS, WORKER_SERVES, *SILENCE), [RENEW, DEREGISTER])

    def test_neverServed(self):
        """The parent neither renews nor deregisters the instance if no worker has ever served."""
        self.assertEqual(self.requests(*SILENCE), [])

    def test_remainingWorker(self):
        """The parent does not deregister the instance if a worker is still running when it stops."""
        worker = WorkerLock("web")
        self.addCleanup(worker.close)
        worker.join()
        self.assertEqual(self.requests(WORKER_SERVES), [])

    def test_refused(self):
        """
        If the agent refuses the parent's requests, the parent still repeats the renewal and finally tries to
        deregister.
        """
        paths = self.requests(WORKER_SERVES, WORKER_ENDS, None, error=Refused(404, "unknown"))
        self.assertEqual(paths, [RENEW, RENEW, DEREGISTER])
