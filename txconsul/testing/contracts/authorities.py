"""Tests that every provider of ICAProviderFactory must pass."""

from __future__ import annotations

import os
import ssl
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import cached_property, partial
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest import SkipTest

from cryptography import x509

from txconsul.connect.ca import signing
from txconsul.connect.ca.certificate_parsing import (
    authority_key_id,
    extension,
    read_certificate,
    read_request,
    root_record,
    signing_key_id,
)
from txconsul.connect.ca.intermediate_certificates import read_intermediate_request
from txconsul.connect.ca.spiffe import AgentID, ServiceID, trust_domain
from txconsul.errors import NoLeader
from txconsul.interfaces import ICAProvider, ICAProviderFactory, IExternalCAProvider, INetwork
from txconsul.providers.ca_providers import CAPlugins, CAProviders
from txconsul.providers.verified_ca import current_intermediate
from txconsul.records.mesh.ca import CAConfiguration, CARequest
from txconsul.state.mesh.ca import ConnectCA
from txconsul.state.store import Store
from txconsul.storage.disk_thread import DiskThread, Inline, Worker
from txconsul.system.process.plugin_loading import CA_PROVIDERS
from txconsul.testing.contracts.calling import SimulatedTimeWorker, call_in_thread
from txconsul.testing.contracts.plugin_case import PluginCase, advancing_time

_CLUSTER_ID = "11111111-2222-3333-4444-555555555555"
_TRUST_DOMAIN = trust_domain(_CLUSTER_ID)


class _Datacenter:
    """The replicated state of a datacenter. Each operation runs on another server, with a new factory."""

    def __init__(
        self, name: str, make_factory: Callable[[], ICAProviderFactory], network: INetwork, worker: Worker
    ) -> None:
        self._name = name
        self._make_factory = make_factory
        self._network, self._worker = network, worker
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
            CAPlugins(self._network, self._worker, (factory,)),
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
    @ivar secondary_config: a valid one for another datacenter; None for C{config}. If C{validate} refuses that there,
        the plugin is only for primary datacenters.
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
        return self._datacenter("dc1", self.make_factory)

    def _datacenter(self, name: str, make_factory: Callable[[], ICAProviderFactory]) -> _Datacenter:
        reactor = self._real_clock
        worker = SimulatedTimeWorker(self.clock) if reactor is None else DiskThread(reactor, "plugins")
        self.addCleanup(worker.close)
        return _Datacenter(name, make_factory, self.network, worker)

    async def _create_root(self, config: Mapping[str, object]) -> str:
        root = root_record(await (await self._primary.provider(config)).root(), "", _CLUSTER_ID).root_cert
        provider = await self._primary.provider(config, root)
        if IExternalCAProvider.providedBy(provider) and not await current_intermediate(provider):
            await provider.renew(root, partial(self._sign_intermediate, config, root))
        return root

    async def _sign_intermediate(self, config: Mapping[str, object], root: str, request: str) -> str:
        primary = await self._primary.provider(config, root)
        signed: str = await primary.sign_intermediate(*read_intermediate_request(request, _TRUST_DOMAIN))
        return signed

    async def _cross_sign(self, old_root: str, new_root: str) -> str:
        signed: str = await (await self._primary.provider(self.config, old_root)).cross_sign(read_certificate(new_root))
        return signed

    async def _sign(self, provider: ICAProvider, *roots: str, cross_signed: str = "") -> x509.Certificate:
        """Have a certificate signed whose request has other names than it gets. Verify it by each root, and by all."""
        key, key_pem = signing.new_key("ec", 256, os.urandom)
        request = read_request(signing.new_request(AgentID(_TRUST_DOMAIN, "dc1", "other"), key, ["other"], []))
        chain = await provider.sign(request, _names())
        for trusted in dict.fromkeys((*roots, "".join(roots))):
            _shake_hands(chain + cross_signed + key_pem, trusted)
        leaf, issuer, *_ = x509.load_pem_x509_certificates((chain + roots[0]).encode())
        self.assertEqual(set(extension(leaf, x509.SubjectAlternativeName) or ()), set(_names()))
        self.assertEqual(authority_key_id(leaf), signing_key_id(issuer), "agents need the authority key identifier")
        return leaf

    def test_interface(self) -> None:
        """The factory provides the interface, and accepts its configuration with the settings of all authorities."""
        CA_PROVIDERS.verify(self.make_factory())
        common = {"LeafCertTTL": "72h", "IntermediateCertTTL": "8760h", "RootCertTTL": "87600h"}
        call_in_thread(self.make_factory().validate, {**common, **self.config}, True)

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
            key, key_pem = signing.new_key("ec", 256, os.urandom)
            _shake_hands(await follower.vouch(key.public_key(), _names()) + key_pem, root)

    @advancing_time
    async def test_rotation(self) -> None:
        """New certificates are valid under both roots, also after the old authority has deleted its data."""
        if self.other_config is None:
            raise SkipTest("other_config is not set")
        old_root, new_root = await self._create_root(self.config), await self._create_root(self.other_config)
        self.assertNotEqual(old_root, new_root)
        cross_signed = await self._cross_sign(old_root, new_root)
        if read_certificate(old_root).public_key() != read_certificate(new_root).public_key():
            await (await self._primary.provider(self.config, old_root)).forget()
        new = await self._primary.provider(self.other_config, new_root)
        await self._sign(new, new_root, old_root, cross_signed=cross_signed)

    @advancing_time
    async def test_secondaryDatacenter(self) -> None:
        """Another datacenter issues valid certificates: with the built-in CA, and with the plugin if it allows that."""
        await self._verify_secondary(self._datacenter("dc3", partial(CA_PROVIDERS.get, "consul")), {})
        if self.secondary_config is None:
            try:
                self.make_factory().validate(dict(self.config), False)
            except ValueError:
                return
        config = self.config if self.secondary_config is None else self.secondary_config
        await self._verify_secondary(self._datacenter("dc2", self.make_factory), config)

    async def _verify_secondary(self, secondary: _Datacenter, config: Mapping[str, object]) -> None:
        """Verify its certificates after a failed renewal, after a successful one, and after a rotation of the root."""
        root = await self._create_root(self.config)
        sign_at_primary = partial(self._sign_intermediate, self.config, root)

        async def refuse(pem: str) -> str:
            raise NoLeader()

        self.assertEqual(await current_intermediate(await secondary.provider(config)), "")
        first_cert = await (await secondary.provider(config)).renew(root, sign_at_primary)
        with self.assertRaises(NoLeader):
            await (await secondary.provider(config, root)).renew(root, refuse)
        self.assertEqual(await current_intermediate(await secondary.provider(config, root)), first_cert)
        await self._sign(await secondary.provider(config, root), root)
        second_cert = await (await secondary.provider(config, root)).renew(root, sign_at_primary)
        self.assertNotEqual(read_certificate(first_cert).public_key(), read_certificate(second_cert).public_key())
        leaf = await self._sign(await secondary.provider(config, root), root)
        leaf.verify_directly_issued_by(read_certificate(second_cert))
        if self.other_config is not None:
            new_root = await self._create_root(self.other_config)
            sign_at_primary = partial(self._sign_intermediate, self.other_config, new_root)
            await (await secondary.provider(config, root)).renew(new_root, sign_at_primary)
            cross_signed = await self._cross_sign(root, new_root)
            await self._sign(await secondary.provider(config, new_root), new_root, root, cross_signed=cross_signed)


def _shake_hands(chain_and_key: str, roots: str) -> None:
    """Use a certificate at both ends of mutual TLS, as services do. @raise ssl.SSLError: OpenSSL refuses it."""
    tls_objects, up, down = [], ssl.MemoryBIO(), ssl.MemoryBIO()
    with TemporaryDirectory() as directory:
        (path := Path(directory, "leaf.pem")).write_text(chain_and_key)
        for side, incoming, outgoing in ((ssl.PROTOCOL_TLS_CLIENT, down, up), (ssl.PROTOCOL_TLS_SERVER, up, down)):
            context = ssl.SSLContext(side)
            context.check_hostname, context.verify_mode = False, ssl.CERT_REQUIRED
            context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # a root may have an issuer
            context.load_verify_locations(cadata=roots)
            context.load_cert_chain(path)
            tls_objects.append(context.wrap_bio(incoming, outgoing, server_side=side == ssl.PROTOCOL_TLS_SERVER))
    while not all(tls_object.version() for tls_object in tls_objects):
        for tls_object in tls_objects:
            with suppress(ssl.SSLWantReadError):
                tls_object.do_handshake()


def _names() -> x509.SubjectAlternativeName:
    uri = x509.UniformResourceIdentifier(str(ServiceID(_TRUST_DOMAIN, "dc1", "web")))
    return x509.SubjectAlternativeName([x509.DNSName("web.service.consul"), uri])
