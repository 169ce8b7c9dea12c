"""Validates the configuration of a certificate authority, for files and for the HTTP API."""

from __future__ import annotations

from collections.abc import Mapping
from copy import deepcopy

from twisted.internet.interfaces import IReactorTime

from txconsul.connect.ca.ca_settings import PROVIDERS, AuthoritySettings, BadCASettings, settings_for
from txconsul.errors import InvalidRequest, Unavailable
from txconsul.interfaces import ICAProviderFactory
from txconsul.language.go.quote import quote
from txconsul.providers.plugin_calls import PluginCaller
from txconsul.providers.plugin_lookup import PluginLookup
from txconsul.records.mesh.ca import CAConfiguration
from txconsul.storage.disk_thread import Worker
from txconsul.system.process.plugin_loading import CA_PROVIDERS


def caller_of(factory: ICAProviderFactory) -> PluginCaller:
    """Return the caller for a plugin. Temporary errors stay as they are, because some cause a retry."""
    return PluginCaller(f"the CA provider {quote(factory.name)}", factory, (Unavailable,))


def validate_settings(factory: ICAProviderFactory, config: Mapping[str, object], is_primary: bool) -> AuthoritySettings:
    """
    Validate the settings of all authorities, and let the plugin validate its own.

    @raise BadCASettings: they are invalid.
    @raise TxconsulError: the plugin failed.
    """
    settings = AuthoritySettings.read(config)
    settings.check()
    try:
        caller_of(factory).configure("validate", deepcopy(config), is_primary)
    except ValueError as error:
        raise BadCASettings(str(error)) from None
    return settings


async def validate_as_primary(
    configuration: CAConfiguration, given: tuple[object, ...], worker: Worker, clock: IReactorTime
) -> None:
    """
    Validate the configuration of a secondary datacenter as if that were the primary. The provider is not contacted.

    @param given: the plugins that the program gave to the agent; C{worker} is their thread.
    @raise TxconsulError: the plugin is missing, or refuses the settings.
    """
    name, config = configuration.provider, configuration.config or {}
    factory = await PluginLookup(CA_PROVIDERS.including(given), worker, clock).find(name)
    try:
        if factory is None:
            raise InvalidRequest(describe_missing(name, config, True, is_stored=True))
        validate_settings(factory, config, True)
    except BadCASettings as error:
        raise InvalidRequest(str(error)) from None


def describe_missing(name: str, config: Mapping[str, object], is_primary: bool, *, is_stored: bool) -> str:
    """
    Return the error for a provider without a plugin.

    @param is_stored: whether the cluster uses it already.
    @raise BadCASettings: it is one of Consul's providers, and Consul would refuse the settings.
    """
    if name in PROVIDERS:
        settings_for(name, config, is_primary)
        return f"the CA provider {name} is not in this release of txconsul, and this server has no plugin for it"
    if is_stored:
        return f"the CA provider {quote(name)} is not installed on this server; every server needs its plugin"
    return f"could not initialize provider: unknown CA provider {quote(name)}"
