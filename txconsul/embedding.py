"""Run an agent inside a Twisted application."""

from __future__ import annotations

import json
import os
import re
import signal
import sys
import weakref
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path
from typing import Any

from twisted.application.service import Service
from twisted.internet.defer import Deferred, DeferredList, fail, succeed
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure
from zope.interface import Invalid
from zope.interface.verify import verifyObject

from txconsul.errors import not_on_windows

if sys.platform == "win32":  # before the imports that would fail there
    raise ImportError(not_on_windows("An agent"))

from txconsul.agent.environment import shared_process
from txconsul.agent.lifecycle.agent import Agent
from txconsul.agent.lifecycle.startup import Reread, log_failure, open_agent
from txconsul.agent.lifecycle.startup_validation import validate_configuration
from txconsul.client.blocks import resume_blocks, suspend_blocks
from txconsul.client.registration import Registration
from txconsul.client.runtime.async_results import AwaitableResult, ReactorResult
from txconsul.configuration import AgentConfiguration, agent_flags, load
from txconsul.configuration.addresses import is_wildcard
from txconsul.configuration.own_files import PROTECTION_FILE
from txconsul.configuration.protection_file import decode_record
from txconsul.errors import ConfigurationError, Unavailable
from txconsul.interfaces import INetwork
from txconsul.language.go.flags import FlagError, HelpRequested
from txconsul.language.host_port import join_address
from txconsul.net.direct import DirectNetwork
from txconsul.net.interfaces import global_reactor
from txconsul.net.nested_reactor import NestedReactor
from txconsul.process import plugin_loading as plugin_kinds
from txconsul.process.own_process import stop_once
from txconsul.process.twistd_support import give_to_user, process_status
from txconsul.system.ports import PortReservation

__all__ = ["AgentService", "make_agent"]

#: Settings of the log's output, which belongs to the application.
_LOG_KEYS = ("enable_syslog", "log_file", "log_json", "log_level")
#: The keys of the block C{ports} that are listeners.
_LISTENERS = ("http", "https", "dns", "grpc", "grpc_tls", "server", "serf_lan", "serf_wan")
#: The most seconds for which a stop waits for the end of the application's registrations.
_DEREGISTER_SECONDS = 10

_log = Logger("txconsul.agent")


def make_agent(
    configuration: Mapping[str, object],
    *,
    flags: Sequence[str] = (),
    plugins: Iterable[object] = (),
    network: INetwork | None = None,
    reactor: IReactorTime | None = None,
    ends_process: bool = False,
) -> AgentService:
    """
    Validate a configuration as C{txconsul agent} does, and return an agent that is not started yet. This creates the
    data directory, and nothing listens yet.

    The agent leaves the process as it is: signal handlers, log observers, the garbage collector, the limit of open
    files and the reactor's clock. It does not notify systemd, and stops the reactor only with C{ends_process}.

    @param configuration: keys and values as in a configuration file in JSON. Paths may be C{os.PathLike}. It counts as
        the last file. Only here, a port may be C{"free"}; see L{AgentService.addresses}.
    @param flags: those of C{txconsul agent}, such as C{["-dev"]} or C{["-config-dir", "/etc/consul.d"]}.
    @param plugins: objects that provide interfaces of plugins. The configuration selects them by their names. They need
        not be installed, and come before installed ones with the same name.
    @param network: replaces the operating system's sockets, for everything that the agent does. Its clock becomes the
        agent's, and must be monotonic. The agent closes its ports on it, and nothing else.
    @param reactor: by default the global one. It must support threads and C{IReactorFDSet}.
    @param ends_process: stop the reactor when the agent has stopped. After an error, the process then exits with status
        1, without its exit handlers. So does the command C{twistd} if the agent of its daemon cannot start.
    @raise ConfigurationError: the configuration, a flag, a plugin or the network cannot be used.
    """
    reactor = global_reactor() if reactor is None else reactor
    plugins = tuple(plugins)
    _verify_arguments(configuration, flags, plugins, network)
    free_ports = _FreePorts()
    try:
        settings = json.dumps(free_ports.fill_in(configuration), default=_json_value, allow_nan=False)
        parsed_flags = agent_flags(list(flags))
    except (TypeError, ValueError, FlagError, HelpRequested) as error:
        raise ConfigurationError(f"invalid configuration: {error}") from None

    def read(received: Mapping[str, object] = {}) -> AgentConfiguration:
        loaded = load(parsed_flags, settings=settings, received=received, for_start=True, plugins=plugins)
        return validate_configuration(loaded, reactor)

    return AgentService(read, reactor, network, free_ports, ends_process)


class _FreePorts:
    """
    The ports that the system has chosen for an agent. They are needed before it listens, since it advertises them.

    @ivar release: ends the reservation of the ports. That also happens when this object is garbage collected.
    """

    def __init__(self) -> None:
        self._reserved = ExitStack()
        self.release = weakref.finalize(self, self._reserved.close)

    def _reserve(self) -> int:
        return self._reserved.enter_context(closing(PortReservation(""))).number

    def fill_in(self, configuration: Mapping[str, object]) -> dict[str, object]:
        """Return a configuration with a free port for each C{"free"} in C{ports}, and in C{tcp:0} of C{addresses}."""
        filled = dict(configuration)
        if isinstance(ports := filled.get("ports"), Mapping):
            free = [name for name in _LISTENERS if ports.get(name) == "free"]
            filled["ports"] = {**ports, **{name: self._reserve() for name in free}}
        if isinstance(addresses := filled.get("addresses"), Mapping):
            fill = partial(re.sub, r"(\btcp6?:(?:port=)?)0\b", lambda match: f"{match[1]}{self._reserve()}")
            filled["addresses"] = {
                key: fill(text) if isinstance(text, str) else text for key, text in addresses.items()
            }
        return filled


def _verify_arguments(configuration: object, flags: object, plugins: Iterable[object], network: object) -> None:
    """
    Raise L{ConfigurationError} if an argument of L{make_agent} has a wrong type, or does not provide its interface.
    """
    if not isinstance(configuration, Mapping):
        raise ConfigurationError("the configuration must be a dict; name files with flags=['-config-file', PATH]")
    if isinstance(flags, str):
        raise ConfigurationError("flags must be a list of strings")
    for plugin in plugins:
        _verify_plugin(plugin)
    if network is not None:
        try:
            verifyObject(INetwork, network)
        except Invalid as error:
            raise ConfigurationError(f"the network is broken: {error}") from None


def _verify_plugin(plugin: object) -> None:
    """
    Raise L{ConfigurationError} unless an object correctly provides one of the plugin interfaces. No setting could
    select any other object, so the agent would silently run without it.
    """
    kinds = [kind for kind in vars(plugin_kinds).values() if isinstance(kind, plugin_kinds.PluginKind)]
    own_kinds = [kind for kind in kinds if kind.interface.providedBy(plugin)]
    if not own_kinds:
        names = ", ".join(kind.interface.__name__ for kind in kinds)
        raise ConfigurationError(
            f"a {type(plugin).__name__} is not a plugin: pass an instance that provides one of {names}"
        )
    for kind in own_kinds:
        try:
            kind.verify(plugin)
        except plugin_kinds.PluginError as error:
            raise ConfigurationError(str(error)) from None


def _json_value(value: object) -> object:
    """Convert a mapping or a path to a value that C{json.dumps} can encode."""
    if isinstance(value, Mapping):
        return dict(value)
    if isinstance(value, os.PathLike):
        return os.fspath(value)
    raise TypeError(f"a value of type {type(value).__name__} is not possible in a configuration file")


class AgentService(Service):
    """
    An agent as an C{IService}; L{make_agent} creates it. Call its methods in the reactor's thread.

    If the agent fails or leaves, the service stops by itself; see L{when_stopped}. After a stop it can be started
    again. Cancelling one of its Deferreds has no effect on the agent. Tasks of asyncio can await them in the event
    loop of the agent's reactor; in another loop, that raises C{RuntimeError}.
    """

    def __init__(
        self, read: Reread, reactor: Any, network: INetwork | None, free_ports: _FreePorts, ends_process: bool
    ) -> None:
        """Use L{make_agent} instead."""
        self._read = read
        self._reactor = reactor
        self._network = network
        self._free_ports = free_ports
        self._ends_process = ends_process
        self._configuration = read()
        self._run = _Run(self._on_stopping)

    @property
    def addresses(self) -> Mapping[str, Sequence[str]]:
        """
        The configured addresses on which the agent listens, such as C{{"http": ["127.0.0.1:8500"], ...}}. The keys are
        those of the block C{ports}: C{http}, C{https}, C{dns}, C{grpc}, C{grpc_tls}, C{server}, C{serf_lan} and
        C{serf_wan}. A disabled port has an empty list. A Unix socket is given by its path. For a free port,
        this has the one that was chosen, also before the start; it stays the same after a reload or a restart.
        """
        configuration = self._configuration
        wan = configuration.serf_wan_bind
        addresses = {
            "http": configuration.http_addresses,
            "https": configuration.https_addresses,
            "dns": configuration.dns_addresses,
            "grpc": configuration.grpc_addresses,
            "grpc_tls": configuration.grpc_tls_addresses,
            "server": [configuration.rpc_bind] if configuration.server else [],
            "serf_lan": [configuration.serf_lan_bind],
            "serf_wan": [wan] if configuration.server and wan is not None else [],
        }
        return {name: [str(address) for address in addresses[name]] for name in addresses}

    def privilegedStartService(self) -> None:
        """Give a new data directory to the user that C{twistd} switches to."""
        give_to_user(self._configuration.data_dir)

    def startService(self) -> None:
        """
        Lock and read the data directory, which blocks, and start the agent. An error is logged, and reported by
        L{when_ready} and L{when_stopped}.

        @raise RuntimeError: the agent is running, or its stop is not complete.
        @raise ConfigurationError: the configuration is read again, as after a stop, and it has become invalid.
        """
        if self._run.is_over:
            self._configuration = self._read()
            self._run = _Run(self._on_stopping)
        elif self._run.has_started:
            raise RuntimeError("the agent is still running")
        elif not self._configuration.is_secured and _looks_secured(self._configuration.data_dir):
            self._configuration = self._read()  # after twistd --rundir, a relative path names another directory
        super().startService()
        if ignored := [key for key in _LOG_KEYS if key in self._configuration.origins]:
            _log.warn(
                "The application decides about the log's output; not used for it: {keys}", keys=", ".join(ignored)
            )
        if self._ends_process:
            status = process_status(self._reactor)
            status.starting()
            self.when_listening().addCallbacks(lambda _: status.started(), lambda _: None)
            self.when_stopped().addCallbacks(
                lambda _: stop_once(self._reactor), lambda reason: status.fail(reason.getErrorMessage())
            )
        self._run.start(self._configuration, self._read, self._reactor, self._network)

    def stopService(self) -> Deferred[None]:
        """
        Stop as at SIGTERM: with C{leave_on_terminate}, the default of client agents, the agent leaves first.
        Before that, what clients in this process have registered at the agent is deregistered, until its next start.

        @return: a Deferred firing when its ports, connections, threads, timers and data directory are released. It
            does not fail.
        """
        stopped = ReactorResult(self._run.stopped.wait().addErrback(lambda _: None), self._reactor)
        self._run.terminate()
        return stopped

    def leave(self) -> Deferred[None]:
        """
        Leave the cluster as C{txconsul leave} does, and stop.

        @return: the same as L{when_stopped}.
        """
        stopped = self.when_stopped()
        self._run.leave()
        return stopped

    def reload(self) -> Deferred[None]:
        """
        Read the configuration files and certificates again, as at SIGHUP.

        @return: a Deferred firing when they are in use. It fails with a L{TxconsulError<txconsul.errors.TxconsulError>}
            if they are invalid, or if the agent does not run.
        """
        agent = self._run.agent
        if agent is None or not agent.running or not self.running:
            return ReactorResult(fail(Unavailable("the agent is not running")), self._reactor)
        return ReactorResult(agent.reloading.reload(), self._reactor)

    def when_listening(self) -> Deferred[None]:
        """
        Wait until all ports are open.

        @return: a Deferred firing when all ports are open. It fails like that of L{when_ready}.
        """
        return ReactorResult(self._run.listening.wait(), self._reactor)

    def when_ready(self) -> Deferred[None]:
        """
        Wait until all ports are open, and a server knows a leader or a client agent has found a server. There is no
        timeout.

        @return: a Deferred. If the agent stops before that, it fails with the agent's error, or else with
            L{Unavailable<txconsul.errors.Unavailable>}.
        """
        return ReactorResult(self._run.ready.wait(), self._reactor)

    def when_stopped(self) -> Deferred[None]:
        """
        Wait until the agent has stopped.

        @return: a Deferred firing when the agent has stopped and has released everything. If an error has ended the
            agent, it fails with that.
        """
        return ReactorResult(self._run.stopped.wait(), self._reactor)

    def _on_stopping(self) -> None:
        super().stopService()
        self._free_ports.release()


def _looks_secured(data_dir: str) -> bool:
    """Return whether a secured agent may have used a data directory."""
    if not data_dir:
        return False
    with suppress(OSError):
        if (record := decode_record(Path(data_dir, PROTECTION_FILE).read_bytes())) and record.secured_key:
            return True
    return os.path.isdir(Path(data_dir, "secure"))


def _client_addresses(configuration: AgentConfiguration) -> set[str]:
    """Return the addresses by which a client in this process may name the agent."""
    addresses: set[str] = set()
    for address in (*configuration.http_addresses, *configuration.https_addresses):
        hosts = {address.host}
        if is_wildcard(address.host):
            hosts |= {"127.0.0.1", "::1", configuration.advertise_address}
        if hosts & {"127.0.0.1", "::1"}:
            hosts.add("localhost")
        addresses |= {address.path} if address.is_unix else {join_address(host, address.port) for host in hosts}
    return addresses


class _Outcome:
    """Something that succeeds or fails once, and that any number of callers wait for."""

    def __init__(self) -> None:
        self.has_fired = False
        self._failure: Failure | None = None
        self._waiting: list[Deferred[None]] = []

    def wait(self) -> Deferred[None]:
        """Return a new Deferred that fires with the outcome, at once if that is known already."""
        if self.has_fired:
            return succeed(None) if self._failure is None else fail(self._failure)
        self._waiting.append(Deferred())
        return self._waiting[-1]

    def fire(self, failure: Failure | None = None) -> None:
        """
        Set the outcome, a success unless C{failure} is given, and fire the waiting Deferreds. Later calls do nothing.
        """
        if self.has_fired:
            return
        self.has_fired, self._failure = True, failure
        waiting, self._waiting = self._waiting, []
        for deferred in waiting:
            if failure is None:
                deferred.callback(None)
            else:
                deferred.errback(failure)


class _Run:
    """
    One agent, from its start to its stop. What the agent reports is handled in the next turn, so that no code of the
    application, and no stop, runs in the middle of the agent's own work.
    """

    def __init__(self, on_stopping: Callable[[], object]) -> None:
        self.listening, self.ready, self.stopped = _Outcome(), _Outcome(), _Outcome()
        self.agent: Agent | None = None
        #: Starts and stops the agent. With auto_config, it exists before the agent does.
        self._service: Service | None = None
        self.is_over = False
        self._on_stopping = on_stopping
        self._reactor: NestedReactor | None = None
        self._failure: Failure | None = None
        self._addresses: set[str] = set()
        self._is_terminating = self._is_stopping = False

    @property
    def has_started(self) -> bool:
        return self._reactor is not None

    def start(
        self,
        configuration: AgentConfiguration,
        reread: Reread,
        outer: IReactorTime,
        network: INetwork | None,
    ) -> None:
        """
        Build the agent and start it. It gets a L{NestedReactor} of its own, which is closed when the agent stops. An
        error is reported through C{stopped}, and not raised.
        """
        self._reactor = reactor = NestedReactor(outer)
        self._addresses = _client_addresses(configuration)
        self.listening.wait().addCallbacks(lambda _: resume_blocks(Registration, self._addresses), lambda _: None)
        network = DirectNetwork(reactor) if network is None else network
        try:
            self._service = open_agent(
                configuration,
                reactor,
                network,
                shared_process(),
                self._on_failure,
                self._stop,
                partial(self._on_made, reactor),
                reread,
            )
        except Exception:
            self._on_failure(Failure())
            return
        self._service.startService()

    def _on_made(self, reactor: NestedReactor, agent: Agent) -> None:
        """Keep the agent that was just built, and report in a later turn when it listens and when it is ready."""
        self.agent = agent

        def report(outcome: _Outcome) -> None:
            if not self._is_stopping:
                outcome.fire()

        agent.listening.addCallback(lambda _: reactor.callLater(0, report, self.listening))
        agent.ready.addCallback(lambda _: reactor.callLater(0, report, self.ready))

    def terminate(self) -> None:
        """Stop as at SIGTERM, after deregistering the application's services. Later calls do nothing."""
        if self._is_terminating:
            return
        self._is_terminating = True
        self._on_stopping()
        self._after_deregistering(self._terminate)

    def leave(self) -> None:
        self._after_deregistering(self._leave)

    def _after_deregistering(self, function: Callable[[], None]) -> None:
        """
        Deregister the services that clients in this process have registered at the agent, and then call C{function}.
        Otherwise the agent would restore them as passing at its next start.
        """
        tasks = [] if self._serving_agent() is None else suspend_blocks(Registration, self._addresses)
        ended = DeferredList([AwaitableResult(task) for task in tasks], consumeErrors=True)
        if self._reactor is not None and not ended.called:
            ended.addTimeout(_DEREGISTER_SECONDS, self._reactor)
        ended.addBoth(lambda _: function())

    def _terminate(self) -> None:
        """Leave the cluster if the configuration asks for that at SIGTERM, and then stop."""
        agent = self._serving_agent()
        left = None if agent is None else agent.leaving.leave_at(signal.SIGTERM)
        if left is None:
            self._stop()
        else:
            left.addBoth(lambda _: self._stop())

    def _leave(self) -> None:
        """Leave the cluster, which ends with a stop. An agent that has not finished its start only stops."""
        agent = self._serving_agent()
        if agent is None:
            self._stop()
        else:
            agent.leaving.leave()

    def _serving_agent(self) -> Agent | None:
        """The agent, if it has completed its start and does not stop."""
        return self.agent if self.listening.has_fired and not self._is_stopping else None

    def _on_failure(self, reason: Failure) -> None:
        """Record and log the first error, and stop the agent."""
        if self._failure is None:  # one cause often has several effects
            self._failure = reason
            log_failure(reason)
        self._stop()

    def _stop(self) -> None:
        """Begin to stop the agent in the next turn of the reactor. Later calls do nothing."""
        if self._is_stopping:
            return
        self._is_stopping = True
        self._on_stopping()
        if self._reactor is None:
            self._report_stop()
        else:
            self._reactor.callLater(0, Deferred.fromCoroutine, self._release(self._reactor))

    async def _release(self, reactor: NestedReactor) -> None:
        """Stop the agent's service, close its nested reactor, and report the stop."""
        service, self._service, self.agent = self._service, None, None
        try:
            if service is not None:
                await service.stopService()
        except Exception:
            self._on_failure(Failure())
        await reactor.close()
        self._report_stop()

    def _report_stop(self) -> None:
        """Fire C{stopped}, and fail C{listening} and C{ready} if they have not fired yet."""
        reason = self._failure or Failure(Unavailable("the agent has stopped"))
        self.is_over = True
        self.listening.fire(reason)
        self.ready.fire(reason)
        self.stopped.fire(self._failure)
