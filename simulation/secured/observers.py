"""The rules about TLS handshakes and about the log. They share no code with the checks of the agents."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple
from unittest.mock import patch

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from twisted.internet.protocol import Protocol
from twisted.logger import LogEvent, formatEvent, globalLogPublisher

from simulation.secured.deployment import SecuredDeployment, secured_of
from txconsul.agent.secure.exchange import DatacenterExchange
from txconsul.net.tls.certificates import pair
from txconsul.net.tls.client import ClientTLS
from txconsul.net.tls.transport import TLSTransport
from txconsul.records.secure.invitation import parse_invitation
from txconsul.records.secure.setup import SetupRequest
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.server_port_protocols import FirstByte
from txconsul.rpc.setup.server import SetupCaller
from txconsul.testing.memory_agent import MemoryAgent
from txconsul.testing.memory_cluster import CLIENT_ADDRESS


def _key_of(certificate: x509.Certificate) -> bytes:
    return certificate.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


class _Copy(NamedTuple):
    """@ivar tls: presents the certificate."""

    agent: MemoryAgent
    certificate: x509.Certificate
    tls: ClientTLS


class HandshakeObserver:
    """
    Looks at the peer's certificate after each TLS handshake that one side has completed. That of the setup connection
    only proves the caller's key. Its certificate counts if it gets a response to an exchange between datacenters.

    Working agents seldom present a certificate that must be refused. So this also keeps copies of their credentials,
    and later connects with them.
    """

    def __init__(self, deployment: SecuredDeployment) -> None:
        self._deployment = deployment
        self._removed: dict[bytes, str] = {}
        self._copies: list[_Copy] = []

    @contextmanager
    def observing(self) -> Iterator[None]:
        """Observe all connections of this process."""
        continue_handshake, serve = TLSTransport._continue_handshake, DatacenterExchange.serve

        def observe_handshake(transport: TLSTransport) -> None:
            continue_handshake(transport)
            is_of_agent = getattr(transport.getHost(), "host", "") != CLIENT_ADDRESS
            if is_of_agent and transport._is_established and not transport._is_over:
                peer = transport._connection.get_peer_certificate(as_cryptography=True)
                if peer is not None and type(transport._protocol).__module__ != SetupCaller.__module__:
                    self._on_accepted(peer)

        async def observe_exchange(self_: DatacenterExchange, request: SetupRequest, caller: SetupCaller) -> object:
            response = await serve(self_, request, caller)
            self._on_accepted(caller.chain[0])
            return response

        with (
            patch.object(TLSTransport, "_continue_handshake", observe_handshake),
            patch.object(DatacenterExchange, "serve", observe_exchange),
        ):
            yield

    def _on_accepted(self, peer: x509.Certificate) -> None:
        deployment, name = self._deployment, peer.subject.rfc4514_string()
        is_valid = peer.not_valid_after_utc.timestamp() >= deployment.now_utc()
        deployment.require("nothing_expired_is_accepted", is_valid, f"{name} ended at {peer.not_valid_after_utc}")
        removed = self._removed.get(_key_of(peer))
        deployment.require("removed_keys_are_refused", removed is None, f"the key of {removed} was accepted")

    def copy(self, agent: MemoryAgent) -> _Copy:
        """Keep the present certificate of an agent, with its key."""
        secured = secured_of(agent)
        assert secured is not None
        identity = pair("".join(secured.setup_identity.chain).encode(), secured.file.private_key.encode())
        self._copies.append(_Copy(agent, secured.certificate, ClientTLS(identity, verify=False)))
        return self._copies[-1]

    def refuse(self, copy: _Copy) -> None:
        """From now on, no handshake may accept this key, since its agent was removed."""
        self._removed[_key_of(copy.certificate)] = copy.agent.name

    def present_copies(self) -> None:
        """Connect to the running servers with the copies that they must refuse, and forget the expired ones."""
        deployment = self._deployment
        now = deployment.now_utc()
        valid = [copy for copy in self._copies if copy.certificate.not_valid_after_utc.timestamp() >= now]
        for copy in self._copies:
            if copy not in valid or _key_of(copy.certificate) in self._removed:
                self._present(copy)
        self._copies = valid

    def _present(self, copy: _Copy) -> None:
        deployment = self._deployment
        dialer = Dialer(deployment.cluster.client, lambda datacenter: copy.tls.creator(None))
        for server in deployment.members:
            if server.is_server and server.is_up and not server.is_paused:
                deployment.checked["refusals"] += 1
                peer = Peer(server.name, f"{server.address}:8300")
                dialer.dial(peer, FirstByte.RPC, Protocol()).addErrback(lambda _: None)


class LogObserver:
    """Keeps all lines of the log, and all secrets that an agent has ever had."""

    def __init__(self, deployment: SecuredDeployment) -> None:
        self._deployment = deployment
        self._lines: set[str] = set()
        self._secrets: dict[str, str] = {}

    @contextmanager
    def observing(self) -> Iterator[None]:
        """Observe the log of this process."""
        observer = self._on_event
        globalLogPublisher.addObserver(observer)  # type: ignore[arg-type]
        try:
            yield
        finally:
            globalLogPublisher.removeObserver(observer)  # type: ignore[arg-type]

    def _on_event(self, event: LogEvent) -> None:
        self._lines.add(formatEvent(event))

    def collect(self) -> None:
        """Note the present secrets."""
        cluster = self._deployment.cluster
        found = {cluster.management_token: "the management token"}
        for agent in cluster.agents.values():
            if agent.invitation:
                found[parse_invitation(agent.invitation).secret] = found[agent.invitation] = "an invitation"
            if (secured := secured_of(agent)) is None:
                continue
            own, copy = secured.credentials, secured.server_copy
            found |= dict.fromkeys((own.agent_token, own.dns_token, own.replication_token), "a token")
            found |= dict.fromkeys((*own.lan_keys, *own.wan_keys), "a gossip key")
            for key in (secured.file.private_key, *([copy.cluster.private_key] if copy else ())):
                found[key.splitlines()[1]] = "a private key"
        self._secrets |= {secret: kind for secret, kind in found.items() if secret}

    def check(self) -> None:
        """Require that no line has any of the secrets."""
        log = "\n".join(self._lines)
        for secret, kind in self._secrets.items():
            lines = sorted(line for line in self._lines if secret in line) if secret in log else []
            self._deployment.require("logs_have_no_secrets", not lines, f"{kind} is in: {lines[:1]}")
