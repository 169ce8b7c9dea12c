"""Makes the certificate authority for a configuration, from the plugin that this names."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from copy import deepcopy
from typing import NamedTuple

from twisted.internet.defer import Deferred, fail
from twisted.python.failure import Failure

from txconsul.connect.ca.ca_settings import AuthoritySettings, BadCASettings
from txconsul.connect.ca.spiffe import trust_domain
from txconsul.errors import InvalidRequest, Unavailable
from txconsul.interfaces import ICAProvider, ICAProviderFactory, IExternalCAProvider, INetwork, IPrimaryCAProvider
from txconsul.language.duration import SECOND
from txconsul.providers.builtin_ca import BuiltinCA
from txconsul.providers.ca_context import CAContext, CAStorage
from txconsul.providers.ca_validation import caller_of, describe_missing, validate_settings
from txconsul.providers.plugin_lookup import PluginLookup
from txconsul.providers.verified_ca import VerifiedCA, VerifiedExternalCA
from txconsul.records.mesh.ca import CAConfiguration, CAConsulProviderState, CARequest
from txconsul.storage.disk_thread import Worker
from txconsul.system.process.plugin_loading import CA_PROVIDERS

#: Tasks that wait for the plugins' thread. Further ones are refused, so that a task that hangs costs bounded memory.
WAITING_TASKS_MAX = 256


class CAPlugins(NamedTuple):
    """
    What a server has for the plugins of its certificate authority.

    @ivar worker: their own thread, so that one that blocks, even in its import, does not stop the built-in authority.
    @ivar given: the plugins that the program gave to the agent.
    @ivar environment: the environment variables.
    @ivar credential_directories: see L{CAContext}.
    """

    network: INetwork
    worker: Worker
    given: tuple[object, ...] = ()
    environment: Mapping[str, str] = {}
    credential_directories: tuple[str, ...] = ()


class _BoundedWorker:
    """Refuses tasks while too many wait."""

    def __init__(self, worker: Worker) -> None:
        self._worker = worker
        self._waiting = 0

    def run[T](self, work: Callable[..., T], *arguments: object) -> Deferred[T]:
        if self._waiting >= WAITING_TASKS_MAX:
            return fail(Unavailable("the thread of the CA provider is blocked"))
        self._waiting += 1
        result: Deferred[T] = Deferred()  # a task is counted until it ends, even if this is cancelled
        self._worker.run(work, *arguments).addBoth(self._finish, result)
        return result

    def _finish[T](self, outcome: T | Failure, result: Deferred[T]) -> None:
        self._waiting -= 1
        result.callback(outcome)


class CAProviders:
    """The certificate authorities that one server can use."""

    def __init__(
        self,
        plugins: CAPlugins,
        *,
        datacenter: str,
        is_primary: bool,
        rows: Callable[[], Mapping[str, CAConsulProviderState]],
        change: Callable[[CARequest], Awaitable[object]],
        worker: Worker,
        entropy: Callable[[int], bytes],
        now: Callable[[], float],
        report: Callable[[Exception | None], object] = lambda error: None,
    ) -> None:
        """
        @param rows: returns the replicated state of all authorities; C{change} proposes a change of it.
        @param worker: the thread for the built-in authority.
        @param report: see L{CAContext}.
        """
        self._network = plugins.network
        self._environment = plugins.environment
        self._credential_directories = plugins.credential_directories
        self._factories = PluginLookup(CA_PROVIDERS.including(plugins.given), plugins.worker, plugins.network.clock)
        self._own_worker, self._plugins_worker = worker, _BoundedWorker(plugins.worker)
        self._datacenter = datacenter
        self.is_primary = is_primary
        self._rows = rows
        self._change = change
        self._entropy = entropy
        self._now = now
        self._report = report
        #: What each plugin keeps in memory, by its name.
        self._caches: dict[str, dict[str, object]] = {}
        #: The classes of providers that are known to provide the whole interface of a role.
        self._verified: set[tuple[type, bool]] = set()
        #: The configuration that was validated last for each role, with its settings.
        self._validated: dict[bool, tuple[CAConfiguration, AuthoritySettings]] = {}
        #: The same, with the built-in authority. It has no state of its own, so all operations share it.
        self._builtin: dict[bool, tuple[CAConfiguration, ICAProvider]] = {}

    async def create(
        self, configuration: CAConfiguration, root: str, *, is_stored: bool, is_primary: bool | None = None
    ) -> ICAProvider:
        """
        Create the provider for one operation.

        @param root: the PEM of the active root certificate; empty if there is none yet.
        @param is_stored: whether the cluster uses a provider of this name already.
        @param is_primary: its role; by default that of this datacenter.
        @raise InvalidRequest: the plugin is missing or broken, or the settings are invalid.
        """
        name, config = configuration.provider, configuration.config or {}
        is_primary = self.is_primary if is_primary is None else is_primary
        if (builtin := self._builtin.get(is_primary)) and builtin[0] is configuration:
            return builtin[1]
        factory = await self._factories.find(name)
        try:
            if factory is None:
                raise InvalidRequest(describe_missing(name, config, is_primary, is_stored=is_stored))
            context = self._context(configuration, self._settings(factory, configuration, is_primary), is_primary)
        except BadCASettings as error:
            raise InvalidRequest(f"error configuring provider: {error}") from None
        caller = caller_of(factory)
        provider: ICAProvider = caller.call(factory, "provider", deepcopy(config), context)
        is_external = IExternalCAProvider.providedBy(provider)
        if (type(provider), is_primary) not in self._verified:
            interface = IPrimaryCAProvider if is_primary else ICAProvider
            caller.verify(IExternalCAProvider if is_external else interface, provider)
            self._verified.add((type(provider), is_primary))
        if type(provider) is BuiltinCA:  # verifying its certificates would double the cost of signing
            self._builtin[is_primary] = configuration, provider
            return provider
        return (VerifiedExternalCA if is_external else VerifiedCA)(provider, caller, context, root)

    def _settings(
        self, factory: ICAProviderFactory, configuration: CAConfiguration, is_primary: bool
    ) -> AuthoritySettings:
        validated = self._validated.get(is_primary)
        if validated is None or validated[0] is not configuration:
            settings = validate_settings(factory, configuration.config or {}, is_primary)
            validated = self._validated[is_primary] = configuration, settings
        return validated[1]

    def _context(self, configuration: CAConfiguration, settings: AuthoritySettings, is_primary: bool) -> CAContext:
        return CAContext(
            datacenter=self._datacenter,
            is_primary=is_primary,
            cluster_id=configuration.cluster_id,
            trust_domain=trust_domain(configuration.cluster_id),
            leaf_seconds=settings.leaf_cert_ttl / SECOND,
            intermediate_seconds=settings.intermediate_cert_ttl / SECOND,
            root_seconds=settings.root_cert_ttl / SECOND,
            network=self._network,
            now=self._now,
            entropy=self._entropy,
            worker=self._own_worker if configuration.provider == "consul" else self._plugins_worker,
            storage=CAStorage(configuration.provider, self._rows, self._change),
            environment=self._environment,
            credential_directories=self._credential_directories,
            cache=self._caches.setdefault(configuration.provider, {}),
            report=self._report,
        )
