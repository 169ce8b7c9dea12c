"""The base of tests that start copies of stored clusters."""

from pathlib import Path
from tempfile import TemporaryDirectory

from twisted.logger import formatEvent, globalLogPublisher
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.damage.deployments import Deployment
from tests.agent.damage.disk_agents import without_threads

_FOLDER = TemporaryDirectory()
_DEPLOYMENTS = {}


class DeploymentTestCase(SynchronousTestCase):
    """Each test gets the stopped agents of its C{kind} of cluster."""

    def setUp(self):
        self.enterContext(without_threads())
        if self.kind not in _DEPLOYMENTS:
            _DEPLOYMENTS[self.kind] = Deployment(Path(_FOLDER.name, *self.kind), self.kind, 1)
        self.deployment = own = _DEPLOYMENTS[self.kind]
        own.reset()
        self.addCleanup(own.stop)
        self.cluster, self.server, self.client, self.root = own.cluster, own.server, own.client, own.root
        self.logged = []
        observer = lambda event: self.logged.append(formatEvent(event))  # noqa: E731
        globalLogPublisher.addObserver(observer)
        self.addCleanup(globalLogPublisher.removeObserver, observer)

    def restart(self, agent):
        self.cluster.result(agent.stop())
        agent.start()
        self.cluster.advance(1)

    def edit(self, agent, name, old, new):
        path = agent.inputs / "config" / f"{name}.hcl"
        self.assertIn(old, path.read_text())
        path.write_text(path.read_text().replace(old, new))

    def reload(self, agent):
        self.cluster.result(agent.agent.reloading.reload())

    def confirm(self, agent):
        (agent.data / "protection").unlink()
        self.reload(agent)

    def assertLogged(self, text):
        self.assertIn(text, "\n".join(self.logged))

    def assertRefuses(self, agent, text):
        self.restart(agent)
        self.assertIsNotNone(agent.failure)
        self.assertIn(text, str(agent.failure.value))
