"""
Checks of a configuration before an agent starts with it. They find everything that the agent would refuse.

C{txconsul agent}, C{twist txconsul}, a reload and C{txconsul validate} all read their configuration by
L{load_and_validate}.
"""

from __future__ import annotations

import grp
import os
import pwd
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any, cast

import msgspec

from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.agent.certificates.refusals import refused_certificates
from txconsul.agent.links import TransportFileError, has_wan_link, make_links
from txconsul.agent.listeners.dns import dns_settings
from txconsul.agent.listeners.ports import default_mode_warning
from txconsul.agent.local.check_settings import check_environment, check_limits
from txconsul.agent.local.config_file_definitions import convert_definitions as configured_definitions
from txconsul.agent.local.persistence import DefinitionFiles
from txconsul.agent.local.registration_rules import catalog_names
from txconsul.agent.local.running_checks import validate_check
from txconsul.agent.monitoring.metric_sinks import sinks_for
from txconsul.agent.unsupported_settings import check
from txconsul.agent.watches.watch_definitions import configured_watches
from txconsul.api.dns.message import make_name
from txconsul.api.methods.new_capitals import new_capital_problem
from txconsul.configuration import AgentConfiguration, HostInfo, load
from txconsul.configuration.datacenter_validation import validate_with_learned_names
from txconsul.configuration.flags import AgentFlags
from txconsul.configuration.merged_values import MergedValues
from txconsul.configuration.own_files import log_path
from txconsul.configuration.sections.transports import DEFAULT_TRANSPORT
from txconsul.configuration.secured import is_set_up
from txconsul.configuration.start_validation import validate_tls
from txconsul.errors import ConfigurationError, TxconsulError
from txconsul.interfaces import INetwork
from txconsul.metrics.metrics import Metrics
from txconsul.net.dialing import OutgoingTLS
from txconsul.net.reactor import ReactorNetwork
from txconsul.system.paths import is_directory
from txconsul.transports.context import AgentTLS

#: Configuration keys, and the rule that checks them. The rule raises an error, or adds a warning.
Rules = tuple[tuple[tuple[str, ...], Callable[[AgentConfiguration, INetwork, Callable[[str], object]], object]], ...]


def load_and_validate(
    flags: AgentFlags,
    reactor: Any,
    received: Mapping[str, object] = {},
    *,
    here: bool = True,
    defaults: Mapping[str, object] | None = None,
) -> AgentConfiguration:
    """
    Load the configuration for these flags, and check that an agent can run with it.

    @param reactor: the reactor that would run the agent; nothing is started.
    @param received: the settings from the servers, for C{auto_config}.
    @param here: whether the agent is to run on this machine. If not, missing files, directories and users only cause a
        warning.
    @param defaults: settings that any file or flag overrides.
    @raise ConfigurationError: it cannot be used; the text names the key, the file and the reason.
    """
    configuration = load(flags, defaults=defaults, received=received, for_start=True)
    return validate_configuration(configuration, reactor, here=here)


def validate_configuration(configuration: AgentConfiguration, reactor: Any, *, here: bool = True) -> AgentConfiguration:
    """Check a loaded configuration; see L{load_and_validate}. With C{here}, create the data directory."""
    references = configuration.references
    with references.explaining_errors():
        added = _find_warnings(configuration, reactor, here)[len(configuration.warnings) :]
    warnings = (*configuration.warnings, *map(references.hide_in_message, added))
    return msgspec.structs.replace(configuration, warnings=warnings)


def _find_warnings(configuration: AgentConfiguration, reactor: Any, here: bool) -> list[str]:
    """Apply all rules, and return the configuration's warnings followed by the new ones."""
    configuration, network = check(configuration), ReactorNetwork(reactor)
    warnings = [*configuration.warnings]
    apply_rules(configuration, network, _RULES, warnings.append)
    if configuration.is_secured and not {"datacenter", "primary_datacenter"} <= configuration.origins.keys():
        from txconsul.agent.secure.identity import learned_names

        warnings += validate_with_learned_names(configuration, learned_names(configuration, os.environ))
    try:
        _validate_transports(configuration, network, warnings.append)
    except TransportFileError as error:
        if here:
            raise
        warnings.append(f"on this machine, an agent would not start: {error}")
    if here and configuration.data_dir:  # other settings may name files in it
        with suppress(OSError):  # reported when the agent opens the directory
            Path(configuration.data_dir).mkdir(mode=0o700, parents=True, exist_ok=True)
    try:
        apply_rules(configuration, network, _MACHINE_RULES, warnings.append)
    except ConfigurationError as error:
        if here:
            raise
        warnings.append(f"on this machine, an agent would not start: {error}")
    if not here:  # an agent checks them in threads, since they may hang
        warnings += [f"on this machine, an agent could not write to {problem}" for problem in _unusable(configuration)]
    return warnings


def apply_rules(
    configuration: AgentConfiguration, network: INetwork, rules: Rules, warn: Callable[[str], object]
) -> None:
    """
    Apply rules, which do what the agent does at its start, but start nothing.

    @param network: passed to check plugins; nothing connects through it.
    @param warn: called with the text of each warning.
    @raise ConfigurationError: the first error, with its key and file.
    """
    for keys, rule in rules:
        try:
            rule(configuration, network, warn)
        except (TxconsulError, ValueError, OSError) as error:
            raise MergedValues({}, dict(configuration.origins)).refusal(str(error), *keys) from error


class _LazyTLS:
    """
    The agent's TLS settings, which read their files when they are first used. So a transport can refuse its options on
    a machine without these files.
    """

    def __init__(self, configuration: AgentConfiguration) -> None:
        self._load = cache(lambda: InternalTLS(configuration))

    def __getattr__(self, name: str) -> object:
        return getattr(self._load(), name)


def _validate_transports(configuration: AgentConfiguration, network: INetwork, warn: Callable[[str], object]) -> None:
    """Make the networks of all links, and discard them. @raise ConfigurationError: see L{make_links}."""
    if configuration.transports.are_default:
        return
    if configuration.transports.wan != DEFAULT_TRANSPORT and not has_wan_link(configuration):
        reason = "ports.serf_wan is disabled" if configuration.server else "only servers have a WAN link"
        warn(f"transports.wan has no effect: {reason}")
    make_links(configuration, network, cast(AgentTLS, _LazyTLS(configuration)), Metrics())


def _check_domains(configuration: AgentConfiguration, *_: object) -> None:
    for key, domain in (("domain", configuration.domain), ("alt_domain", configuration.alt_domain)):
        try:
            make_name(domain)
        except ValueError:
            raise ConfigurationError(f"{key}: {domain!r} is not a domain name") from None


def _check_dns(configuration: AgentConfiguration, *_: object) -> None:
    if configuration.dns_addresses:
        dns_settings(configuration)


def _check_definitions(configuration: AgentConfiguration, network: INetwork, warn: Callable[[str], object]) -> None:
    if not configuration.services and not configuration.checks:
        return
    files = DefinitionFiles(configuration.data_dir or None, recovers=False)
    registered = files.services() if configuration.checks else []
    environment = check_environment(configuration, network)._replace(tls=OutgoingTLS())
    limits = check_limits(configuration)
    definitions = configured_definitions(
        configuration.services,
        configuration.checks,
        {stored.service.id for stored in registered},
        lambda check: validate_check(check, environment, limits, configured=True),
        warn,
    )
    names = [name for service in definitions.services for name in catalog_names(service)]
    _warn_of_new_capitals([*names, *(check.id or check.name for check in definitions.checks)], warn)


def _check_node_name(configuration: AgentConfiguration, _: INetwork, warn: Callable[[str], object]) -> None:
    _warn_of_new_capitals([configuration.node_name], warn)


def _warn_of_new_capitals(names: list[str], warn: Callable[[str], object]) -> None:
    """Warn, and do not refuse: a name that the catalog has from an earlier release still works."""
    for problem in filter(None, map(new_capital_problem, dict.fromkeys(names))):
        warn(f"{problem}. The catalog refuses it, unless it has that name already")


def _check_metric_sinks(configuration: AgentConfiguration, network: INetwork, *_: object) -> None:
    sinks_for(configuration.telemetry, network, configuration.plugins)


def _check_socket_owner(configuration: AgentConfiguration, *_: object) -> None:
    sockets = configuration.unix_sockets
    for key, name, find in (("user", sockets.user, pwd.getpwnam), ("group", sockets.group, grp.getgrnam)):
        if not name or name.isdigit():
            continue
        try:
            find(name)
        except KeyError:
            raise ConfigurationError(f"unix_sockets.{key}: {key} {name!r} does not exist on this machine") from None


def _check_socket_mode(configuration: AgentConfiguration, _: INetwork, warn: Callable[[str], object]) -> None:
    if warning := default_mode_warning(configuration):
        warn(warning)


def _check_file_path(key: str, path: str, data_dir: str) -> None:
    """
    @param path: empty if the key is not set.
    @param data_dir: the agent creates it and its parents, but C{txconsul validate} does not.
    """
    directory = os.path.dirname(path) or os.curdir
    is_created = bool(data_dir) and Path(os.path.abspath(data_dir)).is_relative_to(os.path.abspath(directory))
    with suppress(OSError):  # another user may validate the agent's files; the agent reports its own errors
        if path and not is_directory(directory) and not is_created:
            raise ConfigurationError(f"{key} {path}: directory {directory} does not exist")
        if is_directory(path):
            raise ConfigurationError(f"{key} {path}: is a directory")


def _unusable(configuration: AgentConfiguration) -> Iterator[str]:
    """Yield the problems of C{log_file} and of the directories for scheduled snapshots. They do not stop a start."""
    try:
        _check_file_path("log_file", log_path(configuration.log.file), configuration.data_dir)
    except ConfigurationError as error:
        yield str(error)
    if configuration.server:
        from txconsul.agent.snapshots.destinations import problems_of

        yield from [f"a destination of snapshot_agent: {one}" for one in problems_of(configuration.snapshot_agent)]


def _check_certificates(configuration: AgentConfiguration, _: INetwork, warn: Callable[[str], object]) -> None:
    validate_tls(configuration)
    for path, cause in refused_certificates(configuration):
        warn(f"cert_file {path}: OpenSSL, which txconsul uses, refuses this certificate, since {cause}. Replace it")


def _check_pid_file(configuration: AgentConfiguration, *_: object) -> None:
    _check_file_path("pid_file", configuration.pid_file, configuration.data_dir)


def _check_backend(configuration: AgentConfiguration, _: INetwork, warn: Callable[[str], object]) -> None:
    if configuration.server:
        from txconsul.agent.server.backends import validate_backend

        validate_backend(configuration, warn)


def _check_scheduled_snapshots(configuration: AgentConfiguration, _: INetwork, warn: Callable[[str], object]) -> None:
    if not configuration.server:
        return
    from txconsul.agent.snapshots.destinations import storages_of

    settings = configuration.snapshot_agent
    is_configured = any(key.startswith("snapshot_agent.") for key in configuration.origins)
    if not storages_of(settings) and settings.interval and is_configured:
        warn("snapshot_agent takes no snapshots: neither local_storage.path nor aws_storage.s3_bucket is set in it")


def _check_auto_config_authorizer(configuration: AgentConfiguration, network: INetwork, *_: object) -> None:
    if configuration.auto_config_authorization.enabled:
        from txconsul.agent.auto_config.authorizer import StaticAuthorizer

        StaticAuthorizer(configuration.auto_config_authorization, network, lambda: 0.0, {})


def _check_invitation(configuration: AgentConfiguration, *_: object) -> None:
    if configuration.is_secured and not is_set_up(configuration.data_dir, HostInfo()):
        from txconsul.agent.secure.given_invitation import check_invitation, read_invitation

        if (given := read_invitation(configuration, os.environ)) is not None:
            check_invitation(given, configuration)


_RULES: Rules = (
    (("auto_config.authorization.enabled",), _check_auto_config_authorizer),
    (("domain", "alt_domain"), _check_domains),
    (("node_name",), _check_node_name),
    (("recursors",), _check_dns),
    (("watches",), lambda configuration, *_: configured_watches(configuration.watches)),
    (("services", "checks"), _check_definitions),
    (("raft_logstore.backend", "raft_logstore.options"), _check_backend),
    (("telemetry.sinks",), _check_metric_sinks),
)
#: Rules that depend on files and users of the machine.
_MACHINE_RULES: Rules = (
    ((), _check_socket_mode),
    ((), _check_certificates),
    ((), _check_invitation),
    (("pid_file",), _check_pid_file),
    (("unix_sockets.user", "unix_sockets.group"), _check_socket_owner),
    (
        (
            "snapshot_agent.aws_storage.s3_bucket",
            "snapshot_agent.local_storage.path",
            "snapshot_agent.backup_destinations.aws_storage",
            "snapshot_agent.backup_destinations.local_storage",
        ),
        _check_scheduled_snapshots,
    ),
)
