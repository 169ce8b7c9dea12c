"""Tests that every provider of ICAProviderFactory must pass."""

from __future__ import annotations

import os
import time
from collections.abc import Awaitable, Callable, Mapping
from functools import cached_property
from unittest import SkipTest

from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from txconsul.connect import signing
from txconsul.connect.certificate_parsing import extension, read_certificate, read_request
from txconsul.connect.intermediate_certificates import read_intermediate_request
from txconsul.connect.spiffe import AgentID, ServiceID, trust_domain
from txconsul.errors import NoLeader
from txconsul.interfaces import ICAProvider, ICAProviderFactory, IExternalCAProvider, INetwork
from txconsul.plugins import CA_PROVIDERS
from txconsul.providers.ca_providers import CAPlugins, CAProviders
from txconsul.providers.verified_ca import current_intermediate
from txconsul.records.mesh.ca import CAConfiguration, CARequest
from txconsul.state.mesh.ca import ConnectCA
from txconsul.state.store import Store
from txconsul.storage.disk_thread import Inline
from txconsul.testing.contracts.plugin_case import PluginCase, advancing_time

_CLUSTER_ID = "11111111-2222-3333-4444-555555555555"
_TRUST_DOMAIN = trust_domain(_CLUSTER_ID)


class _Datacenter:
    """The replicated state of a datacenter. Each operation runs on another server, with a new factory."""

    def __init__(self, name: str, make_factory: Callable[[], ICAProviderFactory], network: INetwork) -> None:
        self._name = name
        self._make_factory = make_factory
        self._network = network
        self._tables = Store().tables
        self._index = 0

    def provider(self, config: Mapping[str, object], root: str = "", *, leads: bool = True) -> Awaitable[ICAProvider]:
        """Return a provider as a server uses it: its certificates are verified against C{root}."""

        async def change(request: CARequest) -> object:
            if not leads:
                raise NoLeader("a follower cannot change the storage")
            self._index += 1
            return ConnectCA(self._tables).change(self._index, request)

        factory = self._make_factory()
        providers = CAProviders(
            CAPlugins(self._network, Inline(), (factory,)),
            datacenter=self._name,
            is_primary=self._name == "dc1",
            rows=lambda: self._tables.ca_builtin.rows,
            change=change,
            worker=Inline(),
            entropy=os.urandom,
            now=time.time,
        )
        configuration = CAConfiguration(provider=factory.name, config=dict(config), cluster_id=_CLUSTER_ID)
        return providers.create(configuration, root, is_stored=True)


class CAProviderContract(PluginCase):
    """
    A test case of your plugin inherits this class and C{TestCase}, and defines L{make_factory}.

    @ivar config: a valid configuration.
    @ivar other_config: a valid one with another root certificate; None skips the test of rotations.
    @ivar secondary_config: a valid one for another datacenter; None for C{config}.
    @ivar invalid_config: one that the plugin refuses; None skips that test.
    """

    config: Mapping[str, object] = {}
    other_config: Mapping[str, object] | None = None
    secondary_config: Mapping[str, object] | None = None
    invalid_config: Mapping[str, object] | None = None

    def make_factory(self) -> ICAProviderFactory:
        """Return a new factory, as another server has it."""
        raise NotImplementedError()

    @cached_property
    def _primary(self) -> _Datacenter:
        return _Datacenter("dc1", self.make_factory, self.network)

    async def _create_root(self, config: Mapping[str, object]) -> str:
        root: str = await (await self._primary.provider(config)).root()
        provider = await self._primary.provider(config, root)
        if IExternalCAProvider.providedBy(provider) and not await current_intermediate(provider):
            await provider.renew(
                root, lambda pem: provider.sign_intermediate(*read_intermediate_request(pem, _TRUST_DOMAIN))
            )
        return root

    async def _sign(self, provider: ICAProvider, root: str) -> x509.Certificate:
        """Have a certificate signed whose request has other names than it gets, and verify it."""
        key, _ = signing.new_key("ec", 256, os.urandom)
        request = read_request(signing.new_request(AgentID(_TRUST_DOMAIN, "dc1", "other"), key, ["other"], []))
        return self._verify_leaf(await provider.sign(request, _names()), key.public_key(), root)

    def _verify_leaf(self, pem: str, public: object, root: str) -> x509.Certificate:
        chain = x509.load_pem_x509_certificates(pem.encode())
        for certificate, issuer in zip(chain, [*chain[1:], read_certificate(root)], strict=True):
            certificate.verify_directly_issued_by(issuer)
        leaf = chain[0]
        self.assertEqual(leaf.public_key(), public)
        self.assertEqual(set(extension(leaf, x509.SubjectAlternativeName) or ()), set(_names()))
        self.assertTrue(leaf.not_valid_before_utc.timestamp() <= time.time() < leaf.not_valid_after_utc.timestamp())
        usages = extension(leaf, x509.ExtendedKeyUsage)
        if usages is not None:  # services use one certificate for both ends of connections
            self.assertIn(ExtendedKeyUsageOID.CLIENT_AUTH, usages)
            self.assertIn(ExtendedKeyUsageOID.SERVER_AUTH, usages)
        return leaf

    def test_interface(self) -> None:
        """The factory provides the interface, and accepts its configuration with the settings of all authorities."""
        CA_PROVIDERS.verify(self.make_factory())
        common = {"LeafCertTTL": "72h", "IntermediateCertTTL": "8760h", "RootCertTTL": "87600h"}
        self.make_factory().validate({**common, **self.config}, True)

    def test_invalidConfiguration(self) -> None:
        """An invalid configuration raises ValueError."""
        if self.invalid_config is None:
            raise SkipTest("invalid_config is not set")
        self.assertRaises(ValueError, self.make_factory().validate, dict(self.invalid_config), True)

    @advancing_time
    async def test_rootStays(self) -> None:
        """The next leader has the same root, also after a change of the lifetime of leaf certificates."""
        root = await self._create_root(self.config)
        self.assertEqual(await self._create_root(self.config), root)
        self.assertEqual(await self._create_root({**self.config, "LeafCertTTL": "48h"}), root)

    @advancing_time
    async def test_sign(self) -> None:
        """Certificates have the given names, not those of the request, and different serial numbers."""
        root = await self._create_root(self.config)
        first, second = [await self._sign(await self._primary.provider(self.config, root), root) for _ in range(2)]
        self.assertNotEqual(first.serial_number, second.serial_number)

    @advancing_time
    async def test_vouchAtFollower(self) -> None:
        """A server that cannot write gets its own certificate."""
        root = await self._create_root(self.config)
        follower = await self._primary.provider(self.config, root, leads=False)
        if IExternalCAProvider.providedBy(follower):
            await self._sign(follower, root)
        else:
            public = signing.new_key("ec", 256, os.urandom)[0].public_key()
            self._verify_leaf(await follower.vouch(public, _names()), public, root)

    @advancing_time
    async def test_rotation(self) -> None:
        """The old authority signs the new root. The new one still works after the old one has deleted its data."""
        if self.other_config is None:
            raise SkipTest("other_config is not set")
        old_root, new_root = await self._create_root(self.config), await self._create_root(self.other_config)
        self.assertNotEqual(old_root, new_root)
        old = await self._primary.provider(self.config, old_root)
        cross_signed = read_certificate(await old.cross_sign(read_certificate(new_root)))
        cross_signed.verify_directly_issued_by(read_certificate(old_root))
        await old.forget()
        leaf_issuer = await self._primary.provider(self.other_config, new_root)
        await self._sign(leaf_issuer, new_root)
        self.assertEqual(cross_signed.public_key(), read_certificate(new_root).public_key())

    @advancing_time
    async def test_secondaryDatacenter(self) -> None:
        """Another datacenter signs with an intermediate certificate, which stays in use if a renewal fails."""
        root = await self._create_root(self.config)
        secondary = _Datacenter("dc2", self.make_factory, self.network)
        config = self.config if self.secondary_config is None else self.secondary_config

        async def ask(pem: str) -> str:
            primary = await self._primary.provider(self.config, root)
            signed: str = await primary.sign_intermediate(*read_intermediate_request(pem, _TRUST_DOMAIN))
            return signed

        async def refuse(pem: str) -> str:
            raise NoLeader()

        self.assertEqual(await current_intermediate(await secondary.provider(config)), "")
        first = await (await secondary.provider(config)).renew(root, ask)
        with self.assertRaises(NoLeader):
            await (await secondary.provider(config, root)).renew(root, refuse)
        self.assertEqual(await current_intermediate(await secondary.provider(config, root)), first)
        await self._sign(await secondary.provider(config, root), root)
        second = await (await secondary.provider(config, root)).renew(root, ask)
        self.assertNotEqual(read_certificate(first).public_key(), read_certificate(second).public_key())
        leaf = await self._sign(await secondary.provider(config, root), root)
        leaf.verify_directly_issued_by(read_certificate(second))


def _names() -> x509.SubjectAlternativeName:
    uri = x509.UniformResourceIdentifier(str(ServiceID(_TRUST_DOMAIN, "dc1", "web")))
    return x509.SubjectAlternativeName([x509.DNSName("web.service.consul"), uri])
