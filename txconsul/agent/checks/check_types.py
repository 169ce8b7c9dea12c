"""
The check types that run at an interval: the type of a definition, and the object that runs it.

A new built-in type needs:

  1. A class in this package that provides C{ICheck}. L{txconsul.agent.checks.ports.TCPCheck} is a short example.
  2. In this module: a function that makes the check, its row in C{_MAKERS}, its row in C{_types_of}, and its place in
     C{_DISPLAY_ORDER} and C{_RUN_ORDER}.
  3. The fields of its definition in L{txconsul.records.catalog.services} and L{txconsul.records.health}. Their keys in
     configuration files follow from these fields.
  4. Its name in C{check_problem} of L{txconsul.configuration.definition_validation}, which otherwise refuses the
     definition, and in C{_INTERVAL_KINDS} of L{txconsul.api.methods.catalog.registration}, which gives a check in the
     catalog its type.
  5. A definition in C{CHECKS} of C{tests/agent/cluster/restarted.py}, since each type is tested across a restart.

Source: Consul's documentation of health checks. If a definition has the fields of several types, the API may show
another one than is run; both orders are Consul's.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

from txconsul.agent.checks.docker import DEFAULT_HOST, Daemon, DockerCheck, daemon_of
from txconsul.agent.checks.grace import CheckNetwork
from txconsul.agent.checks.http import HTTPCheck
from txconsul.agent.checks.ports import H2PingCheck, TCPCheck, UDPCheck
from txconsul.agent.checks.programs import Start
from txconsul.agent.checks.script import ScriptCheck
from txconsul.errors import BadRequest, InvalidRequest, TxconsulError
from txconsul.interfaces import ICheck, ICheckKind, INetwork
from txconsul.language.duration import SECOND
from txconsul.net.dialing import OutgoingTLS, TLSOptions
from txconsul.providers.plugin_calls import PluginCaller, plugin_log
from txconsul.providers.plugin_proxies import check_proxy
from txconsul.records.catalog.services import CheckType
from txconsul.system.process.plugin_loading import CHECKS, PluginError

#: Default timeouts of a run, in seconds: of programs, and of all other checks.
PROGRAM_SECONDS = 30.0
TIMEOUT_SECONDS = 10.0

_DISPLAY_ORDER = ("grpc", "http", "ttl", "tcp", "udp", "alias", "docker", "script", "h2ping", "os_service", "plugin")
_RUN_ORDER = ("ttl", "http", "tcp", "udp", "grpc", "docker", "os_service", "script", "h2ping", "alias", "plugin")


def _types_of(definition: CheckType) -> dict[str, bool]:
    """Return for each check type whether the definition has its fields."""
    has_interval = definition.interval > 0
    runs_program = bool(definition.script_args) and has_interval
    return {
        "alias": bool(definition.alias_node or definition.alias_service),
        "docker": runs_program and bool(definition.docker_container_id),
        "grpc": has_interval and bool(definition.grpc),
        "h2ping": has_interval and bool(definition.h2_ping),
        "http": has_interval and bool(definition.http),
        "os_service": has_interval and bool(definition.os_service),
        "plugin": has_interval and bool(definition.plugin),
        "script": runs_program and not definition.docker_container_id,
        "tcp": has_interval and bool(definition.tcp),
        "ttl": definition.ttl > 0,
        "udp": has_interval and bool(definition.udp),
    }


class UnsupportedCheck(TxconsulError):
    """This check type is not supported."""

    status = 501


def kind_of(definition: CheckType) -> str:
    """The check type that the API shows; for a plugin, its name. Empty if there is none."""
    has_fields = _types_of(definition)
    kind = next((kind for kind in _DISPLAY_ORDER if has_fields[kind]), "")
    return definition.plugin if kind == "plugin" else kind


def runs_as(definition: CheckType) -> str:
    """The check type that is run; empty if there is none."""
    has_fields = _types_of(definition)
    return next((kind for kind in _RUN_ORDER if has_fields[kind]), "")


def find_plugin(name: str, given: Iterable[object] = ()) -> ICheckKind | None:
    """
    The Twisted plugin for a check type; None if there is none. This reads directories.

    @param given: the plugins that a program gave to its agent.
    @raise UnsupportedCheck: it is broken.
    """
    try:
        return CHECKS.including(given).find(name)
    except PluginError as error:
        raise UnsupportedCheck(str(error)) from None


def cached_plugins(given: Sequence[object] = ()) -> Callable[[str], ICheckKind | None]:
    """Return a function like L{find_plugin} that does not search again for a plugin that it has found."""
    kinds: dict[str, ICheckKind] = {}

    def find(name: str) -> ICheckKind | None:
        kind = kinds.get(name) or find_plugin(name, given)
        if kind is not None:
            kinds[name] = kind
        return kind

    return find


class CheckEnvironment(NamedTuple):
    """
    What checks need from the agent.

    @ivar tls: settings of outgoing connections.
    @ivar start: starts programs.
    @ivar variables: the process's environment variables.
    @ivar plugin: finds the plugin for a check type.
    """

    network: INetwork
    tls: OutgoingTLS
    start: Start
    variables: Mapping[str, str]
    plugin: Callable[[str], ICheckKind | None] = find_plugin


class CheckOptions(NamedTuple):
    """
    The options of one check.

    @ivar timeout: seconds for one run.
    @ivar output_size_max: maximum size of the output, in bytes.
    """

    definition: CheckType
    environment: CheckEnvironment
    timeout: float
    output_size_max: int

    def tls(self, *protocols: bytes) -> TLSOptions:
        """
        The TLS options of the definition.

        @param protocols: for ALPN.
        """
        definition = self.definition
        return TLSOptions(self.environment.tls, definition.tls_server_name, not definition.tls_skip_verify, protocols)


def _make_http(options: CheckOptions) -> ICheck:
    definition = options.definition
    return HTTPCheck(
        options.environment.network,
        definition.proxy_http or definition.http,
        method=definition.method,
        headers=definition.header,
        body=definition.body,
        timeout=options.timeout,
        output_size_max=options.output_size_max,
        redirects=not definition.disable_redirects,
        tls=options.tls()._replace(legacy_servers=True),
        environment=options.environment.variables,
    )


def _make_tcp(options: CheckOptions) -> ICheck:
    definition = options.definition
    return TCPCheck(
        options.environment.network, definition.tcp, options.timeout, options.tls() if definition.tcp_use_tls else None
    )


def _make_udp(options: CheckOptions) -> ICheck:
    return UDPCheck(options.environment.network, options.definition.udp, options.timeout)


def _make_script(options: CheckOptions) -> ICheck:
    arguments = options.definition.script_args or ()
    clock = options.environment.network.clock
    return ScriptCheck(options.environment.start, clock, arguments, options.timeout, options.output_size_max)


def _make_grpc(options: CheckOptions) -> ICheck:
    from txconsul.agent.checks.grpc import GRPCCheck  # most agents need neither HTTP/2 nor protobuf
    from txconsul.net.http2.frames import ALPN

    definition = options.definition
    return GRPCCheck(
        options.environment.network,
        definition.proxy_grpc or definition.grpc,
        options.timeout,
        options.tls(ALPN) if definition.grpc_use_tls else None,
    )


def _make_h2ping(options: CheckOptions) -> ICheck:
    from txconsul.net.http2.frames import ALPN

    definition = options.definition
    tls = options.tls(ALPN) if definition.h2_ping_use_tls else None
    return H2PingCheck(options.environment.network, definition.h2_ping, options.timeout, tls)


def _make_docker(options: CheckOptions) -> ICheck:
    definition, daemon = options.definition, _docker_daemon(options.environment)
    arguments = definition.script_args or ()
    network = options.environment.network
    return DockerCheck(
        network, daemon, definition.docker_container_id, arguments, options.timeout, options.output_size_max
    )


def _make_plugin_check(options: CheckOptions) -> ICheck:
    kind = options.environment.plugin(options.definition.plugin)
    if kind is None:
        raise UnsupportedCheck(f"no plugin for checks of the kind {options.definition.plugin!r} is installed")
    network, settings = options.environment.network, dict(options.definition.plugin_options or {})
    caller = PluginCaller(f"the health check {kind.name!r}", kind, (TxconsulError,), log=plugin_log(network.clock))
    try:
        check: ICheck = check_proxy(caller.configure("check", settings, options.timeout, network), caller)
    except ValueError as error:
        raise BadRequest(f"Invalid check: {options.definition.plugin}: {error}") from error
    return check


def runs_programs(definition: CheckType, environment: CheckEnvironment) -> bool:
    """Whether a check can run programs, which C{enable_script_checks} must allow."""
    if definition.script_args or runs_as(definition) != "plugin":
        return bool(definition.script_args)
    kind = environment.plugin(definition.plugin)
    return kind is not None and bool(kind.runs_programs)


def _docker_daemon(environment: CheckEnvironment) -> Daemon:
    return daemon_of(environment.variables.get("DOCKER_HOST") or DEFAULT_HOST)


_MAKERS: dict[str, Callable[[CheckOptions], ICheck]] = {
    "docker": _make_docker,
    "grpc": _make_grpc,
    "h2ping": _make_h2ping,
    "http": _make_http,
    "plugin": _make_plugin_check,
    "script": _make_script,
    "tcp": _make_tcp,
    "udp": _make_udp,
}


def validate_type(definition: CheckType, environment: CheckEnvironment) -> None:
    """
    Validate the check type of a definition.

    @raise TxconsulError: the check cannot be run; the message says why.
    """
    kind = runs_as(definition)
    if not kind:
        raise InvalidRequest("Check type is not valid")
    if kind == "os_service":
        raise InvalidRequest("not implemented")  # Consul's error on all systems but Windows
    if kind == "docker":
        _docker_daemon(environment)
    if kind == "plugin":
        make_check(definition, environment, 0)


def make_check(definition: CheckType, environment: CheckEnvironment, output_size_max: int) -> ICheck:
    """
    Create the object that runs a check; L{validate_type} must have accepted the definition.

    @raise TxconsulError: the check type is not supported.
    """
    kind = runs_as(definition)
    if kind != "plugin":  # a plugin may need the reactor itself, and the runner has its timeout
        environment = environment._replace(network=CheckNetwork(environment.network))
    return _MAKERS[kind](CheckOptions(definition, environment, timeout_of(definition), output_size_max))


def timeout_of(definition: CheckType) -> float:
    """The maximum duration of one run, in seconds."""
    if definition.timeout > 0:
        return definition.timeout / SECOND
    return PROGRAM_SECONDS if runs_as(definition) in ("script", "docker") else TIMEOUT_SECONDS
