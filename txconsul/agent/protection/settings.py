"""The settings whose loss opens an agent that is protected by hand."""

from __future__ import annotations

from hashlib import sha256

from OpenSSL import crypto

from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.net.tls.certificates import identity
from txconsul.records.operator.client_problems import WEAKER_ACLS, WEAKER_GOSSIP, WEAKER_TLS

#: By the code of a warning: whether each protection is on. The names are stored in the data directory, and logged.
Protections = dict[str, dict[str, bool]]


def protections(configuration: AgentConfiguration, encrypted: dict[str, bool]) -> Protections:
    """
    Return which protections are on. What an agent does not have, such as a WAN pool, is left out.

    @param encrypted: by the name of each gossip pool, whether it has a key.
    """
    acl, tls = configuration.acl, configuration.tls
    has_key = any(encrypted.values())
    return {
        WEAKER_ACLS: {
            "acl.enabled": acl.enabled,
            "acl.default_policy = deny": acl.enabled and acl.default_policy == "deny",
            "an acl.down_policy other than allow": acl.enabled and acl.down_policy != "allow",
            "intentions that deny by default": configuration.effective_intention_policy == "deny",
        },
        WEAKER_TLS: {
            "tls.internal_rpc.verify_incoming": tls.internal_rpc.verify_incoming,
            "tls.internal_rpc.verify_outgoing": tls.internal_rpc.verify_outgoing,
            "tls.internal_rpc.verify_server_hostname": tls.internal_rpc.verify_server_hostname,
            "tls.https.verify_incoming": tls.https.verify_incoming,
            "tls.grpc.verify_incoming": tls.grpc.verify_incoming,
        },
        WEAKER_GOSSIP: {
            **{f"a key for {pool} gossip (encrypt)": is_on for pool, is_on in encrypted.items()},
            "encrypt_verify_incoming": has_key and configuration.encrypt_verify_incoming,
            "encrypt_verify_outgoing": has_key and configuration.encrypt_verify_outgoing,
        },
    }


def initial_management_hash(configuration: AgentConfiguration) -> str:
    """Return a hash of the token to which this server gives all permissions; empty if it has none."""
    token = configuration.acl.tokens.get("initial_management", "")
    is_used = configuration.server and configuration.acl.enabled and token
    return sha256(f"initial_management {token}".encode(errors="replace")).hexdigest()[:16] if is_used else ""


def trusted_authorities(configuration: AgentConfiguration) -> dict[str, tuple[str, ...]]:
    """
    Return the fingerprints of the CAs by which the agent accepts others, by the name of their section. This blocks.

    @raise TLSUnusable: a file is invalid.
    """
    fingerprints = {}
    for name in ("internal_rpc", "https", "grpc"):
        protocol = getattr(configuration.tls, name)
        if protocol.verify_incoming or (name == "internal_rpc" and protocol.verify_outgoing):
            trusted = identity("", "", protocol.ca_file, protocol.ca_path).trusted
            keys = {crypto.dump_publickey(crypto.FILETYPE_ASN1, authority.get_pubkey()) for authority in trusted}
            fingerprints[f"tls.{name}"] = tuple(sorted(sha256(key).hexdigest()[:16] for key in keys))
    return fingerprints
