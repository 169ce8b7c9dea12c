"""Which certificates a secured agent accepts from other agents."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import NamedTuple

from cryptography import x509

from txconsul.connect.ca.agents_authority import fingerprint
from txconsul.connect.ca.certificate_parsing import BadCertificate, extension
from txconsul.errors import TxconsulError
from txconsul.records.secure.setup import Credentials


class NotTrusted(TxconsulError):
    """The certificate of another agent is refused; the text says why."""


class VerifiedPeer(NamedTuple):
    """
    Another agent, as its certificate shows it.

    @ivar key: the fingerprint of its public key.
    @ivar root: the fingerprint of the root to which its chain leads.
    """

    datacenter: str
    is_server: bool
    key: str
    root: str


class Trust:
    """
    Verifies the certificates of other agents against the trusted root certificates and the keys of removed agents.
    Certificates are PEM, and keys are fingerprints.

    @ivar roots: the root certificates of the agent's datacenter. The last root is active.
    @ivar other_roots: the root certificates of the other datacenters, by name. Only servers have them.
    @ivar version: the version number of the certificate authority of the agent's datacenter.
    """

    def __init__(self, credentials: Credentials, now_utc: Callable[[], float]) -> None:
        """
        Take the first trusted roots and removed keys from an agent's credentials. C{now_utc} returns the time of day.
        """
        self.datacenter = credentials.authority.datacenter
        self.version = 0
        self.roots: tuple[str, ...] = ()
        self.other_roots: Mapping[str, tuple[str, ...]] = {}
        self.removed_keys: frozenset[str] = frozenset()
        self._domain = credentials.domain.lower()
        self._now_utc = now_utc
        self._listeners: list[Callable[[], object]] = []
        self._datacenter_of_root: dict[str, str] = {}
        self._removed_servers: frozenset[str] = frozenset()
        self._removed_in_state: frozenset[str] = frozenset()
        self.update(credentials)

    def listen(self, callback: Callable[[], object]) -> None:
        """
        Register a function to be called after each change of the trusted root certificates or the keys of removed
        agents.
        """
        self._listeners.append(callback)

    def update(self, credentials: Credentials) -> None:
        """
        Take two lists from C{credentials}: the root certificates to trust, and the keys of removed servers, which are
        refused.

        If either has changed, the functions that were registered with L{listen} are called.
        """
        own, others = credentials.authority, [known.authority for known in credentials.datacenters]
        other_roots = {other.datacenter: other.roots for other in others if other.datacenter != self.datacenter}
        removed = frozenset(key for authority in (own, *others) for key in authority.removed_keys)
        new = (own.version, own.roots, other_roots, removed)
        if new == (self.version, self.roots, self.other_roots, self._removed_servers):
            return
        self.version, self.roots, self.other_roots, self._removed_servers = new
        # The own roots come last, so that no other datacenter can claim them.
        by_datacenter = (*other_roots.items(), (self.datacenter, own.roots))
        self._datacenter_of_root = {fingerprint(root): name for name, roots in by_datacenter for root in roots}
        self._on_change()

    def refuse(self, keys: Collection[str]) -> None:
        """
        Refuse from now on every certificate whose key is in C{keys}, the key fingerprints of removed agents. Each call
        replaces the previous call's list.

        Servers call this with the list from their Raft state, because the list in their credentials lacks removed
        client agents.
        """
        if self._removed_in_state != (removed := frozenset(keys)):
            self._removed_in_state = removed
            self._on_change()

    def _on_change(self) -> None:
        self.removed_keys = self._removed_servers | self._removed_in_state
        for listener in self._listeners:
            listener()

    def has_root(self, datacenter: str, root: str) -> bool:
        """Return whether the root certificate with the fingerprint C{root} is trusted for a datacenter."""
        return self._datacenter_of_root.get(root) == datacenter

    def verify(self, chain: Sequence[x509.Certificate]) -> VerifiedPeer:
        """
        Decide whether another agent's certificate chain is trusted, and return which agent it belongs to.

        The chain must end in a trusted root, be valid at this time, and not belong to a removed agent. An agent of
        another datacenter must be a server.

        @param chain: the agent's certificate first, and a root last. OpenSSL must already have verified the signatures.
        @raise NotTrusted: the chain is refused.
        """
        root = fingerprint(chain[-1])
        datacenter = self._datacenter_of_root.get(root)
        if datacenter is None or len(chain) < 2:
            raise NotTrusted("certificate signed by unknown authority")
        now = self._now_utc()
        if not all(one.not_valid_before_utc.timestamp() <= now <= one.not_valid_after_utc.timestamp() for one in chain):
            raise NotTrusted("certificate has expired or is not yet valid")
        key = fingerprint(chain[0])
        if key in self.removed_keys:
            raise NotTrusted("certificate is that of an agent that was removed")
        names, suffix = _host_names(chain[0]), f"{datacenter}.{self._domain}"
        is_server = f"server.{suffix}" in names
        if not is_server and (datacenter != self.datacenter or f"client.{suffix}" not in names):
            raise NotTrusted(f"certificate is not valid for server.{suffix}")
        return VerifiedPeer(datacenter, is_server, key, root)


def _host_names(certificate: x509.Certificate) -> list[str]:
    try:
        names = extension(certificate, x509.SubjectAlternativeName)
    except BadCertificate as error:
        raise NotTrusted(f"certificate is invalid: {error}") from None
    return [name.lower() for name in names.get_values_for_type(x509.DNSName)] if names else []
