"""
The plugins for the built-in certificate authorities, auth methods and metric exporters. Every run of C{twist} may
import this module, so each imports its implementation only when it is used.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING

from twisted.plugin import IPlugin
from zope.interface import implementer

from txconsul.interfaces import (
    IAuthMethod,
    IAuthMethodFactory,
    ICAProvider,
    ICAProviderFactory,
    IMetricExporter,
    IMetricExporterFactory,
    INetwork,
)
from txconsul.transports.providers import refuse_unknown_options

if TYPE_CHECKING:
    from txconsul.providers.auth_context import AuthMethodContext
    from txconsul.providers.ca_context import CAContext


@implementer(IPlugin, ICAProviderFactory)
class BuiltinCAFactory:
    """The servers' own certificate authority; the default."""

    name = "consul"

    def validate(self, config: Mapping[str, object], is_primary: bool) -> None:
        from txconsul.connect.ca.ca_settings import BadCASettings, settings_for

        try:
            settings_for(self.name, config, is_primary)
        except BadCASettings as error:
            raise ValueError(str(error)) from None

    def provider(self, config: Mapping[str, object], context: CAContext) -> ICAProvider:
        from txconsul.providers.builtin_ca import BuiltinCA
        from txconsul.records.mesh.ca import CAConfiguration

        # Its rows and serial numbers have the form that Consul's servers use, so it needs more than get and put.
        return BuiltinCA(
            CAConfiguration(provider=self.name, config=dict(config), cluster_id=context.cluster_id),
            context.storage._rows,
            context.storage._change,
            context.worker,
            context.entropy,
            context.now,
            context.is_primary,
        )


@implementer(IPlugin, ICAProviderFactory)
class VaultFactory:
    """HashiCorp Vault as the certificate authority."""

    name = "vault"

    def validate(self, config: Mapping[str, object], is_primary: bool) -> None:
        from txconsul.providers.vault.settings import read_settings

        read_settings(config, is_primary, {})

    def provider(self, config: Mapping[str, object], context: CAContext) -> ICAProvider:
        from txconsul.providers.vault.authority import VaultCA

        return VaultCA(config, context)


@implementer(IPlugin, IAuthMethodFactory)
class JWTFactory:
    """Logins with a JWT that a known key has signed."""

    name = "jwt"

    def method(self, config: Mapping[str, object], context: AuthMethodContext) -> IAuthMethod:
        from txconsul.providers.jwt_method import JWTMethod

        return JWTMethod(config, context)


@implementer(IPlugin, IAuthMethodFactory)
class OIDCFactory:
    """Logins in a browser, at an OpenID provider."""

    name = "oidc"

    def method(self, config: Mapping[str, object], context: AuthMethodContext) -> IAuthMethod:
        from txconsul.providers.oidc.method import OIDCMethod

        return OIDCMethod(config, context)


@implementer(IPlugin, IAuthMethodFactory)
class KubernetesFactory:
    """Logins with the token of a Kubernetes service account."""

    name = "kubernetes"

    def method(self, config: Mapping[str, object], context: AuthMethodContext) -> IAuthMethod:
        from txconsul.providers.kubernetes import KubernetesMethod

        return KubernetesMethod(config, context)


@implementer(IPlugin, IMetricExporterFactory)
class StatsdFactory:
    """statsd, over UDP."""

    name = "statsd"

    def exporter(self, options: Mapping[str, str], network: INetwork) -> IMetricExporter:
        from txconsul.providers.statsd import DatagramExporter, statsd_lines

        return DatagramExporter(network, _address_of(options), statsd_lines)


@implementer(IPlugin, IMetricExporterFactory)
class DogStatsDFactory:
    """DogStatsD, over UDP or a Unix socket."""

    name = "dogstatsd"

    def exporter(self, options: Mapping[str, str], network: INetwork) -> IMetricExporter:
        from txconsul.providers.statsd import UNIX, DatagramExporter, UnixExporter, dogstatsd_lines

        address = _address_of(options, "tags")
        lines = partial(dogstatsd_lines, tags=[tag for tag in options.get("tags", "").split(",") if tag])
        return (UnixExporter if address.startswith(UNIX) else DatagramExporter)(network, address, lines)


@implementer(IPlugin, IMetricExporterFactory)
class StatsiteFactory:
    """statsite, over TCP."""

    name = "statsite"

    def exporter(self, options: Mapping[str, str], network: INetwork) -> IMetricExporter:
        from txconsul.providers.statsd import StreamExporter, statsd_lines

        return StreamExporter(network, _address_of(options), statsd_lines)


def _address_of(options: Mapping[str, str], *other_keys: str) -> str:
    """@raise ValueError: there is no address, or an option is unknown."""
    refuse_unknown_options(options, ("address", *other_keys))
    if not options.get("address"):
        raise ValueError("the option address is missing")
    return options["address"]
