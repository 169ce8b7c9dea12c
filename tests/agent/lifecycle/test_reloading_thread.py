"""A reload reads its files in a worker."""

from collections.abc import Iterator

from twisted.internet.defer import succeed
from twisted.logger import capturedLogs

from tests.agent.configuring import ConfigurationTestCase
from tests.storage.held_worker import HeldWorker
from txconsul.agent.lifecycle.reloading import Reloading
from txconsul.agent.reloadable import Change
from txconsul.configuration import AgentConfiguration, ConfigurationError
from txconsul.errors import Unavailable


class ReloadingTests(ConfigurationTestCase):
    """L{Reloading} on a disk that hangs."""

    def setUp(self) -> None:
        self.hcl = 'log_level = "debug"'
        self.steps: list[str] = []
        self.disk = HeldWorker()
        self.reloading = Reloading(self.load(), self.read, lambda: [self.prepare], lambda new: succeed(None), self.disk)

    def read(self) -> AgentConfiguration:
        """Read the configuration."""
        self.steps.append("read")
        return self.load(hcl=self.hcl)

    def prepare(self, configuration: AgentConfiguration) -> Change:
        """The only part."""
        self.steps.append("prepare")
        return lambda: self.steps.append(configuration.log.level)

    def test_shared(self) -> None:
        """
        Three reload requests that arrive during a reload are served by one further reload, which reads the newest
        configuration. Cancelling the first request does not stop its reload.
        """
        first, *later = [self.reloading.reload() for _ in range(4)]
        first.addErrback(lambda _: None).cancel()
        self.assertEqual(self.steps, [])
        self.disk.release_one()
        self.disk.release_one()
        self.hcl = 'log_level = "warn"'
        self.assertNoResult(later[0])
        self.disk.release()
        for result in later:
            self.successResultOf(result)
        self.assertEqual(self.steps, ["read", "prepare", "debug", "read", "prepare", "warn"])

    def test_refused(self) -> None:
        """
        A reload of an invalid configuration fails with L{ConfigurationError}, and the old configuration stays current.
        """
        self.hcl, before = "nonsense {", self.reloading.current
        result = self.reloading.reload()
        self.disk.release()
        self.failureResultOf(result, ConfigurationError)
        self.assertIs(self.reloading.current, before)

    def test_renewedDuringReload(self) -> None:
        """A new certificate is applied after the reload, with the new configuration."""
        self.reloading.hang_up()
        self.reloading.renew(lambda: [self.prepare])
        self.disk.release()
        self.assertEqual(self.steps, ["read", "prepare", "debug", "prepare", "debug"])

    def test_nothingToRead(self) -> None:
        """An agent without files, or one that is stopping, reads nothing."""
        self.successResultOf(Reloading(self.load(), None, lambda: [self.prepare], lambda new: succeed(None)).reload())
        self.reloading.stop()
        self.successResultOf(self.reloading.reload())
        self.assertEqual(self.steps, [])

    def test_stoppedDuringChange(self) -> None:
        """
        If the agent stops during a change of several steps, the remaining steps do not run and no error is logged.
        """

        def change() -> Iterator[None]:
            self.steps.append("first")
            self.reloading.stop()
            yield
            self.steps.append("second")

        self.reloading.renew(lambda: [lambda configuration: change])
        self.disk.release()
        self.assertEqual((self.steps, self.flushLoggedErrors()), (["first"], []))

    def test_failedRenewal(self) -> None:
        """If a part of the agent refuses a renewed certificate, the log says that the certificate cannot be used."""

        def refuse(configuration: AgentConfiguration) -> Change:
            raise ConfigurationError("no key")

        with capturedLogs() as events:
            self.reloading.renew(lambda: [refuse])
            self.disk.release()
        self.assertEqual([event["log_format"] for event in events], ["Cannot use the renewed certificate"])
        self.flushLoggedErrors(ConfigurationError)

    def test_stopped(self) -> None:
        """A reload that is under way when the agent stops fails with L{Unavailable} and applies nothing."""
        result = self.reloading.reload()
        self.disk.release_one()
        self.reloading.stop()
        self.disk.release()
        self.failureResultOf(result, Unavailable)
        self.assertEqual(self.steps, ["read", "prepare"])
