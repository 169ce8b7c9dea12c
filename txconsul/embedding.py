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
from txconsul.assembly.startup import Reread, log_failure, open_agent
from txconsul.assembly.startup_validation import validate_configuration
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
from txconsul.net.nested_reactor import NestedReactor
from txconsul.system.ports import PortReservation
from txconsul.system.process import plugin_loading as plugin_kinds
from txconsul.system.process.own_process import stop_once
from txconsul.system.process.twistd_support import give_to_user, process_status
from txconsul.system.reactor_types import global_reactor

__all__ = ["AgentService", "make_agent"]

#: The settings for the log's output. An embedded agent does not use them for that, since the application sets up the
#: log.
_LOG_KEYS = ("enable_syslog", "log_file", "log_json", "log_level")
#: The keys of the block C{ports} that are listeners.
_LISTENERS = ("http", "https", "dns", "grpc", "grpc_tls", "server", "serf_lan", "serf_wan")
#: The most seconds that a stop waits for the application's services to be deregistered.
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
    data directory, but opens no listener.

    The agent does not change what belongs to the whole process: signal handlers, log observers, the garbage collector,
    the limit of open files and the reactor's clock. It does not notify systemd, and stops the reactor only with
    C{ends_process}.

    @param configuration: keys and values as in a configuration file in JSON. They override the configuration files that
        C{flags} name. Paths may be C{os.PathLike}. Unlike in a file, a port may be C{"free"}: the system then chooses
        an unused port, which L{AgentService.addresses} shows.
    @param flags: command-line flags of C{txconsul agent}, such as C{["-dev"]} or C{["-config-dir", "/etc/consul.d"]}.
    @param plugins: objects that each provide a plugin interface, such as C{ICAProvider}. The configuration selects a
        plugin by its name. These plugins need not be installed, and are preferred to installed ones with the same name.
    @param network: an object through which the agent listens and connects, instead of the operating system's sockets.
        The agent uses the network's clock, which must be monotonic. When the agent stops, it closes the ports that it
        has opened there, and leaves the network itself open.
    @param reactor: by default the global one. It must support threads and C{IReactorFDSet}.
    @param ends_process: whether to stop the reactor when the agent has stopped. If an error has stopped the agent, the
        process then exits with status 1, without running its exit handlers. If the process is a daemon of C{twistd} and
        the agent cannot start, the C{twistd} command that has launched the daemon also exits with status 1.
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
        """
        Load and validate the configuration. The agent calls this again for each reload.

        @param received: the settings that the servers have sent, if the agent gets its configuration from them
            (C{auto_config}).
        """
        loaded = load(parsed_flags, settings=settings, received=received, for_start=True, plugins=plugins)
        return validate_configuration(loaded, reactor)

    return AgentService(read, reactor, network, free_ports, ends_process)


class _FreePorts:
    """
    Unused ports that the system has chosen for an agent, reserved so that no other program takes them. The agent cannot
    simply listen on port 0, because it needs the numbers earlier, to advertise them to other agents.

    @ivar release: a function that ends the reservations. They also end when this object is garbage collected.
    """

    def __init__(self) -> None:
        self._reserved = ExitStack()
        self.release = weakref.finalize(self, self._reserved.close)

    def _reserve(self) -> int:
        """Reserve an unused port until C{release} is called, and return its number."""
        return self._reserved.enter_context(closing(PortReservation(""))).number

    def fill_in(self, configuration: Mapping[str, object]) -> dict[str, object]:
        """
        Return a copy of a configuration with reserved port numbers filled in. One replaces each value C{"free"} in the
        block C{ports}, and each port 0 of an endpoint string such as C{tcp:0} in the block C{addresses}.
        """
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
    Raise L{ConfigurationError} unless an object correctly provides one of the plugin interfaces. Without this check,
    the agent would silently ignore an object that provides none of them.
    """
    # That module has one PluginKind for each plugin interface.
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

    If the agent fails or leaves the cluster, the service stops by itself; see L{when_stopped}. After a stop it can be
    started again.

    The methods return their Deferreds as C{ReactorResult}, a subclass that tasks of asyncio can await too. Such a task
    must run in the event loop of the agent's reactor, or it gets a C{RuntimeError}. Cancelling one of these Deferreds
    has no effect on the agent.

    @ivar _run: the current run of the agent, from one start to its stop. Each restart gets a new one.
    @ivar _read: loads and validates the configuration, and returns it.
    @ivar _free_ports: the reservations of the ports that were configured as C{"free"}.
    @ivar _ends_process: whether the reactor stops when the agent has stopped.
    """

    def __init__(
        self, read: Reread, reactor: Any, network: INetwork | None, free_ports: _FreePorts, ends_process: bool
    ) -> None:
        """Read the configuration, and prepare the first run. Applications call L{make_agent} instead."""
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
        C{serf_wan}. C{server} is the port for RPC and Raft, and the last two are those of LAN and WAN gossip.

        A disabled port has an empty list. A Unix socket is given by its path. A port that was configured as C{"free"}
        appears with its chosen number, even before the start. That number stays the same after a reload or a restart.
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
        """
        Change the owner of a new data directory to the user that C{twistd} will switch to. L{make_agent} has created
        that directory as root.
        """
        give_to_user(self._configuration.data_dir)

    def startService(self) -> None:
        """
        Lock and read the data directory, which blocks, and start the agent. An error in these steps is not raised: it
        is logged, and the Deferreds of L{when_ready} and L{when_stopped} fail with it.

        @raise RuntimeError: the agent is running, or its stop is not complete.
        @raise ConfigurationError: the configuration was read again, as it is for each restart, and has become invalid.
        """
        if self._run.is_over:  # this is a restart
            self._configuration = self._read()
            self._run = _Run(self._on_stopping)
        elif self._run.has_started:
            raise RuntimeError("the agent is still running")
        elif not self._configuration.is_secured and _looks_secured(self._configuration.data_dir):
            # The configuration was read before twistd --rundir made a relative data directory name another place. That
            # place has a secured agent's data, so read the configuration again, or the agent would start without ACLs.
            self._configuration = self._read()
        super().startService()
        # `origins` has the keys that a file, a flag or the application has set.
        if ignored := [key for key in _LOG_KEYS if key in self._configuration.origins]:
            _log.warn(
                "The application decides about the log's output; not used for it: {keys}", keys=", ".join(ignored)
            )
        if self._ends_process:
            # If this is a daemon of twistd, the command that has launched it waits for started() or fail().
            status = process_status(self._reactor)
            status.starting()
            self.when_listening().addCallbacks(lambda _: status.started(), lambda _: None)
            self.when_stopped().addCallbacks(
                lambda _: stop_once(self._reactor), lambda reason: status.fail(reason.getErrorMessage())
            )
        self._run.start(self._configuration, self._read, self._reactor, self._network)

    def stopService(self) -> Deferred[None]:
        """
        Stop the agent as SIGTERM would.

        First, the services that this process has registered at the agent with the Python client's C{Registration} are
        deregistered. They are registered again at the next start. Then the agent leaves the cluster if it has the
        setting C{leave_on_terminate}, which is the default of client agents.

        @return: a Deferred firing when the agent's ports, connections, threads, timers and data directory are released.
            It does not fail.
        """
        stopped = ReactorResult(self._run.stopped.wait().addErrback(lambda _: None), self._reactor)
        self._run.terminate()
        return stopped

    def leave(self) -> Deferred[None]:
        """
        Leave the cluster as C{txconsul leave} does, and stop.

        @return: a Deferred firing when the agent has stopped. If an error has ended the agent, it fails with that
            error.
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

        @return: a Deferred firing when all ports are open. If the agent stops before that, it fails with the agent's
            error, or else with L{Unavailable<txconsul.errors.Unavailable>}.
        """
        return ReactorResult(self._run.listening.wait(), self._reactor)

    def when_ready(self) -> Deferred[None]:
        """
        Wait until the agent is ready. A server is ready when its ports are open and it knows a leader. A client agent
        is ready when its ports are open and it has found a server. There is no timeout.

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
        """
        Clear the C{running} flag of this service, and end the reservations of its C{"free"} ports, when a stop begins.
        """
        super().stopService()
        self._free_ports.release()


def _looks_secured(data_dir: str) -> bool:
    """
    Return whether a data directory shows signs of use by an agent of a secured cluster, in which each agent has a key
    and a certificate of its own.
    """
    if not data_dir:
        return False
    # The protection file records which security settings were in effect at earlier starts. In a secured cluster, it has
    # the fingerprint of the agent's key.
    with suppress(OSError):
        if (record := decode_record(Path(data_dir, PROTECTION_FILE).read_bytes())) and record.secured_key:
            return True
    return os.path.isdir(Path(data_dir, "secure"))


def _client_addresses(configuration: AgentConfiguration) -> set[str]:
    """
    Return each C{host:port} and socket path that a Python client in this process may use for the agent's HTTP API. A
    service that such a client has registered belongs to this agent if the client uses one of these addresses.
    """
    addresses: set[str] = set()
    for address in (*configuration.http_addresses, *configuration.https_addresses):
        hosts = {address.host}
        if is_wildcard(address.host):  # such as 0.0.0.0, which clients reach under any address of this machine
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
    One run of an embedded agent, from its start to its stop.

    What the agent reports is handled in the next turn of the reactor. So neither the application's callbacks nor a stop
    run in the middle of the agent's own work.

    @ivar listening: fires when the agent's ports are open.
    @ivar ready: fires when the agent also knows a leader or, as a client agent, has found a server.
    @ivar stopped: fires when the stop is complete. It fails if an error has caused the stop.
    @ivar agent: None until the agent is built, and again from its stop on.
    @ivar is_over: whether the stop is complete.
    @ivar _service: starts and stops the agent. It can exist before the agent does: with C{auto_config}, it first
        fetches the configuration from the servers.
    @ivar _on_stopping: marks the L{AgentService} as not running. It is called when a stop begins, maybe more than once.
    @ivar _reactor: the agent's own reactor, which runs within the application's. None before the start.
    @ivar _failure: the first error of this run.
    @ivar _addresses: the addresses of the agent's HTTP API. They identify the I{application's services}: those that
        this process has registered at this agent with the Python client's C{Registration}.
    @ivar _is_terminating: whether L{terminate} was called. The agent may still be deregistering services or leaving.
    @ivar _is_stopping: whether the stop itself has begun.
    """

    def __init__(self, on_stopping: Callable[[], object]) -> None:
        self.listening, self.ready, self.stopped = _Outcome(), _Outcome(), _Outcome()
        self.agent: Agent | None = None
        self._service: Service | None = None
        self.is_over = False
        self._on_stopping = on_stopping
        self._reactor: NestedReactor | None = None
        self._failure: Failure | None = None
        self._addresses: set[str] = set()
        self._is_terminating = self._is_stopping = False

    @property
    def has_started(self) -> bool:
        """Whether L{start} has been called. This stays true after the stop."""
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

        @param reread: reads the configuration again, for a reload.
        @param outer: the application's reactor.
        @param network: None for the operating system's sockets.
        """
        self._reactor = reactor = NestedReactor(outer)
        self._addresses = _client_addresses(configuration)
        # When the ports are open, register again the application's services that an earlier stop has deregistered.
        self.listening.wait().addCallbacks(lambda _: resume_blocks(Registration, self._addresses), lambda _: None)
        network = DirectNetwork(reactor) if network is None else network
        try:
            self._service = open_agent(
                configuration,
                reactor,
                network,
                shared_process(),  # an environment that leaves the settings of the application's process unchanged
                self._on_failure,  # called if the agent cannot continue
                self._stop,  # called when the agent has left the cluster
                partial(self._on_made, reactor),  # called with the agent when it is built
                reread,
            )
        except Exception:
            self._on_failure(Failure())
            return
        self._service.startService()

    def _on_made(self, reactor: NestedReactor, agent: Agent) -> None:
        """Keep the newly built agent. Fire C{listening} and C{ready} one turn after the agent's own Deferreds fire."""
        self.agent = agent

        def report(outcome: _Outcome) -> None:
            if not self._is_stopping:  # otherwise the end of the stop makes the outcome fail
                outcome.fire()

        agent.listening.addCallback(lambda _: reactor.callLater(0, report, self.listening))
        agent.ready.addCallback(lambda _: reactor.callLater(0, report, self.ready))

    def terminate(self) -> None:
        """Deregister the application's services, and then stop the agent as SIGTERM would. Later calls do nothing."""
        if self._is_terminating:
            return
        self._is_terminating = True
        self._on_stopping()
        self._after_deregistering(self._terminate)

    def leave(self) -> None:
        """Deregister the application's services, leave the cluster, and then stop."""
        self._after_deregistering(self._leave)

    def _after_deregistering(self, function: Callable[[], None]) -> None:
        """
        Deregister the services that clients in this process have registered at the agent, and then call C{function}.

        Without this step, the agent would restore these services at its next start, and report them as healthy. If the
        step fails or takes longer than L{_DEREGISTER_SECONDS}, C{function} is called all the same.
        """
        # suspend_blocks returns one task for each registration at these addresses, which deregisters its service.
        tasks = [] if self._serving_agent() is None else suspend_blocks(Registration, self._addresses)
        ended = DeferredList([AwaitableResult(task) for task in tasks], consumeErrors=True)
        if self._reactor is not None and not ended.called:
            ended.addTimeout(_DEREGISTER_SECONDS, self._reactor)
        ended.addBoth(lambda _: function())

    def _terminate(self) -> None:
        """Leave the cluster if the configuration asks for that at SIGTERM, and then stop."""
        agent = self._serving_agent()  # None before the ports are open and during a stop; there is then no leave
        # leave_at returns a Deferred of the leave, or None if the agent is not to leave at this signal.
        leaving = None if agent is None else agent.leaving.leave_at(signal.SIGTERM)
        if leaving is None:
            self._stop()
        else:
            leaving.addBoth(lambda _: self._stop())

    def _leave(self) -> None:
        """Leave the cluster, after which the agent itself calls L{_stop}. If its ports are not open yet, only stop."""
        agent = self._serving_agent()
        if agent is None:
            self._stop()
        else:
            agent.leaving.leave()

    def _serving_agent(self) -> Agent | None:
        """Return the agent if its ports are open and its stop has not begun, and otherwise None."""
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
            # The agent was never started, so there is nothing to release.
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
