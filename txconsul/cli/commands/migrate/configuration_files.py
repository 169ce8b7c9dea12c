"""Finds the settings of Consul's configuration files that txconsul refuses, ignores, or uses otherwise."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import suppress

from msgspec.structs import replace
from twisted.internet.task import Clock

from txconsul.agent.certificates.refusals import refused_certificates
from txconsul.agent.joining.auto_join_settings import BadAutoJoinSettings, parse
from txconsul.agent.joining.discovery import is_discovered
from txconsul.agent.joining.provider_plugins import find_provider
from txconsul.agent.unsupported_settings import keys_without_effect
from txconsul.assembly.startup_validation import validate_configuration
from txconsul.configuration import AgentConfiguration, load
from txconsul.configuration.flags import AgentFlags
from txconsul.errors import ConfigurationError
from txconsul.features.doctor.object_check.kinds import Problems, differs, fails
from txconsul.records.operator.object_problems import ObjectProblem
from txconsul.remedies.first_start import replace_bootstrap

_KIND = "setting"


def check_files(paths: Sequence[str]) -> tuple[AgentConfiguration | None, Problems]:
    """Return an agent's configuration, or None if it is refused, and its problems."""
    # Many agents get their data directory by a flag, and each one gets a new one.
    flags = AgentFlags(values={"data_dir": os.path.join(os.devnull, "new")}, config_files=tuple(paths))
    try:
        configuration = validate_configuration(load(flags, for_start=True, may_expand_later=True), Clock(), here=False)
    except ConfigurationError as error:
        refusal = fails(f"An agent does not start: {error}", "Correct that, and check again for further problems.")
        return None, [replace(refusal, kind="configuration", name=" ".join(paths))]
    ignored = differs("It has no effect in txconsul.", "Make sure that nothing relies on it, and remove it.")
    keys = keys_without_effect(configuration.origins, configuration.raw)
    problems = [replace(ignored, kind=_KIND, name=key) for key in keys]
    for key, entries in (("retry_join", configuration.retry_join), ("retry_join_wan", configuration.retry_join_wan)):
        for entry in filter(is_discovered, entries):
            problems += [replace(problem, kind=_KIND, name=key) for problem in _auto_join_problems(entry)]
    for path, cause in refused_certificates(configuration):
        refusal = fails(f"OpenSSL, which txconsul uses, refuses it, since {cause}.", "Issue a new one before you move.")
        problems.append(replace(refusal, kind="certificate", name=path))
    return configuration, problems


def bootstrap_problems(configuration: AgentConfiguration | None, servers: int) -> Problems:
    """Return a problem if one of several servers is in bootstrap mode."""
    if configuration is None or not configuration.bootstrap or servers < 2:
        return []
    problem = differs(
        f"The cluster has {servers} servers. On a new data directory, this setting founds a second, empty cluster."
        " txconsul ignores it only in a directory from 'migrate copy'.",
        replace_bootstrap(servers),
    )
    return [
        replace(problem, kind=_KIND, name="bootstrap" if configuration.raw.get("bootstrap") else "bootstrap_expect")
    ]


def _auto_join_problems(entry: str) -> Iterator[ObjectProblem]:
    with suppress(BadAutoJoinSettings):  # a program, or what Consul cannot use either
        settings = parse(entry)
        name = settings.get("provider", "")
        if name and find_provider(name) is None:
            cause = f"It finds no agent: txconsul lacks the provider {name}, and no plugin for it is installed here."
            yield fails(cause, "Use host names, or a program that prints the addresses: exec=PROGRAM.")
        elif name == "aws" and not {"access_key_id", "instance_role"} & settings.keys():
            cause = "provider=aws does not use the role of the instance."
            yield differs(cause, "Add instance_role=true, unless the credentials are in AWS's variables or files.")
