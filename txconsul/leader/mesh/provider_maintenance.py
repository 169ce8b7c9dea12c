"""Runs the background work of an external certificate authority, such as the renewal of its token, on the leader."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from twisted.internet.defer import Deferred
from twisted.logger import Logger

from txconsul.errors import TxconsulError
from txconsul.interfaces import ICAProvider
from txconsul.metrics.jobs import Job
from txconsul.providers.verified_ca import VerifiedExternalCA
from txconsul.records.mesh.ca import CAConfiguration


class ProviderMaintenance:
    """Runs L{maintain<txconsul.interfaces.IExternalCAProvider.maintain>} for one configuration at a time."""

    _log = Logger("txconsul.leader")

    def __init__(self, provider: Callable[[CAConfiguration], Awaitable[ICAProvider]], job: Job) -> None:
        """@param provider: creates the provider for a configuration."""
        self._provider = provider
        self._job = job
        #: It has a job only for an external provider.
        self.jobs: list[Job] = []
        self._settings: object = None
        self._running: Deferred[None] | None = None

    def follow(self, configuration: CAConfiguration) -> None:
        """Run it for this configuration from now on. If it has failed, start it again."""
        settings = configuration.provider, configuration.config
        if settings != self._settings:
            self.stop()
            self._settings = settings
            self._running = Deferred.fromCoroutine(self._run(configuration, settings))

    def stop(self) -> None:
        """Cancel it."""
        running, self._running, self._settings = self._running, None, None
        self.jobs = []
        if running is not None:
            running.addErrback(lambda _: None).cancel()

    async def _run(self, configuration: CAConfiguration, settings: object) -> None:
        provider = None
        try:
            provider = await self._provider(configuration)
            if isinstance(provider, VerifiedExternalCA):
                self._job.idle()  # earlier failures may have been those of other settings
                self.jobs = [self._job]
                await provider.maintain()
        except TxconsulError as error:
            if self._settings is settings:
                self._settings = None
                if provider is not None:  # the leader reports a missing plugin elsewhere
                    self._log.warn("The background work of the CA provider has stopped: {error}", error=error)
                    self._job.failed(error, lasting=True)
