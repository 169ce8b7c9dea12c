"""
Replaces a root that the built-in certificate authority has generated: before it ends, or on request.

The configuration stays the same, so the new key takes the place of the old one in the state. That needs three writes,
all with Consul's commands:

  1. The new root is added as the successor of the active one, with its cross-signed certificate. Proxies trust it.
  2. The provider gets the new key.
  3. The successor becomes the active root.

After the first write, another leader begins anew. After the second, it does the third.
"""

from __future__ import annotations

from msgspec.structs import replace
from twisted.logger import Logger

from txconsul.connect.ca import root_records
from txconsul.connect.ca.ca_settings import AuthoritySettings
from txconsul.connect.ca.certificate_parsing import root_record
from txconsul.errors import Unavailable
from txconsul.language.duration import SECOND
from txconsul.leader.mesh.ca_state import CAState
from txconsul.providers.builtin_ca import BuiltinCA
from txconsul.records.mesh.ca import CAConfiguration, CARoot

_log = Logger("txconsul.leader")


async def replace_root_if_due(state: CAState, provider: BuiltinCA, now: float) -> None:
    """Replace the active root, if the provider has generated it and it ends soon."""
    configuration, active = state.configuration(), state.active_root()
    if active is None or not root_records.is_due_for_replacement(active, _root_lifetime(configuration), now):
        return
    if _has_generated(provider, configuration, active):
        await replace_root(state, provider, now)


async def replace_root(state: CAState, provider: BuiltinCA, now: float) -> None:
    """
    Replace the active root, which the provider has generated.

    @raise Unavailable: another leader has changed the CA while this one made the key.
    """
    configuration, roots, active = state.configuration(), state.roots(), state.active_root()
    assert active is not None
    next_root = await provider.next_root(root_records.successor_begins(active, _root_lifetime(configuration), now))
    root = root_record(next_root.certificate, configuration.provider, configuration.cluster_id)
    if (state.configuration(), state.roots()) != (configuration, roots):
        raise Unavailable("the CA was changed in the meantime")
    root = root_records.with_cross_signed(root, next_root.cross_signed, active)
    await state.store_roots([*roots, replace(root, active=False)])
    if (stored := root_records.successor(state.roots())) is None or stored.id != root.id:
        raise Unavailable("the roots were changed in the meantime")
    await provider.replace_root(next_root)
    await end_replacement(state, now)


async def end_replacement(state: CAState, now: float) -> None:
    """Activate the successor of the root if the provider has its key. Otherwise it has never signed, and is removed."""
    configuration, successor = state.configuration(), root_records.successor(state.roots())
    if successor is None:
        return
    provider = await state.provider(configuration) if configuration.provider == "consul" else None
    if isinstance(provider, BuiltinCA) and _has_generated(provider, configuration, successor):
        await state.store_roots(root_records.with_active(state.roots(), replace(successor, active=True), now))
        _log.info("The certificate authority has replaced its root")
    else:
        await state.store_roots([root for root in state.roots() if root.id != successor.id])


def _root_lifetime(configuration: CAConfiguration) -> float:
    return AuthoritySettings.read(configuration.config).root_cert_ttl / SECOND


def _has_generated(provider: BuiltinCA, configuration: CAConfiguration, root: CARoot) -> bool:
    pem = provider.generated_root()
    return bool(pem) and root_record(pem, configuration.provider, configuration.cluster_id).id == root.id
