"""Remedies that change the certificate authority of the service mesh, or a cluster peering."""

from __future__ import annotations

import shlex

from txconsul.remedies.wording import manual

#: The command that changes the certificate authority.
SET_CONFIG = "txconsul connect ca set-config -config-file FILE"
#: The command that ends the trust in all present certificates of the mesh.
LOCK_OUT = "txconsul connect ca replace-key -distrust"
_SAVE_CONFIG = "save the output of txconsul connect ca get-config in a file"
_FORCE = "-force-without-cross-signing"


def end_signing_of_lost_key() -> str:
    """Return the steps for a machine that has a key of the mesh's certificate authority, as several lines."""
    return (
        "A key there still signs for any service of the mesh, until you run:\n"
        f"        {LOCK_OUT}\n"
        f"    See {manual('mesh/certificates.md', 'Replace the key')}."
    )


def replace_foreign_root() -> str:
    """Return the steps that lock out old certificates if the built-in CA has not generated the root."""
    return (
        "the root is your own RootCert, or that of Vault or a plugin. Give the CA a root with another key by"
        f" {SET_CONFIG}, and then run txconsul connect ca distrust"
    )


def skip_cross_signing() -> str:
    """Return the step that activates a new root without waiting for the old one or for others, and its harm."""
    return f"give txconsul connect ca set-config the flag {_FORCE}. Proxies without the new root then refuse calls"


def distribute_new_root(primary: str = "NAME", forget: str = "") -> str:
    """
    Return the steps for a promoted datacenter whose new root waits for other datacenters or for cluster peers.

    @param forget: the step that gives up a datacenter, if the cluster is secured.
    """
    gone = (
        f" {forget}. To stop waiting in any case," if forget else " To stop waiting, as for one that is gone for good,"
    )
    return (
        f'Until all have the new root, the old one signs. Set primary_datacenter = "{primary}" at the servers of the '
        f"other datacenters, restart those that change, one by one, and check the links to them.{gone} {_SAVE_CONFIG}, "
        f"and run {SET_CONFIG} {_FORCE}. Proxies without the new root then refuse calls."
    )


def replace_expiring_root() -> str:
    """Return the steps for a root certificate of the mesh that expires soon. L{SET_CONFIG} follows them."""
    return (
        "The leader replaces only a root that the built-in CA has generated; if that fails, see its log. Change any "
        f"other in the primary datacenter: {_SAVE_CONFIG}, set another PrivateKey and RootCert in it, or for Vault "
        f"another RootPKIPath, and run"
    )


def replace_early_certificate(is_root: bool) -> str:
    """Return the steps for a root or intermediate certificate that is not valid yet. L{SET_CONFIG} follows them."""
    if not is_root:
        return f"{_SAVE_CONFIG}, set another PrivateKeyBits in it, and run"
    return (
        f"go to the primary datacenter, and {_SAVE_CONFIG}. For Vault, set another RootPKIPath in it. For the built-in "
        "CA, set another PrivateKey and RootCert if it has them, or else another PrivateKeyBits. Then run"
    )


def renew_peering_token() -> str:
    """Return the steps for a cluster peer that has new addresses. Without a stream, only a token brings them."""
    return (
        "If its addresses have changed, generate a new token there (txconsul peering generate-token), and use it here "
        "(txconsul peering establish). Keep the peering's names, and do not delete it."
    )


def delete_ended_peering(name: str) -> str:
    """Return the steps for a peering that has ended, and whose name is needed for a new one."""
    return f"Delete it (txconsul peering delete -name={shlex.quote(name)}), and try again when it is no longer listed"
