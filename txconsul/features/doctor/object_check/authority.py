"""Builds the certificate authority. The built-in one also signs a certificate, which is thrown away."""

from __future__ import annotations

import os

from cryptography import x509

from txconsul.connect.ca.certificate_parsing import read_certificate
from txconsul.errors import InvalidRequest, TxconsulError
from txconsul.features.doctor.object_check.kinds import CheckContext, ObjectKind, Problems
from txconsul.providers.builtin_ca import BuiltinCA
from txconsul.providers.ca_providers import CAProviders
from txconsul.records.mesh.ca import CAConfiguration, CARequest


async def _check_authority(context: CheckContext, configuration: CAConfiguration) -> Problems:
    """Try the CA as that of a primary or secondary datacenter. If the role is unknown, either one is enough."""
    errors = []
    for is_primary in (True, False) if context.is_primary is None else (context.is_primary,):
        try:
            await _use(context, configuration, is_primary)
        except TxconsulError as error:
            errors.append(str(error))
        else:
            return []
    raise InvalidRequest(errors[0])


async def _use(context: CheckContext, configuration: CAConfiguration, is_primary: bool) -> None:
    tables = context.store.tables
    root = next((root.root_cert for root in tables.ca_roots.rows.values() if root.active), "")
    providers = CAProviders(
        context.ca_plugins,
        datacenter=context.datacenter,
        is_primary=is_primary,
        rows=lambda: tables.ca_builtin.rows,
        change=_refuse_change,
        worker=context.worker,
        entropy=os.urandom,
        now=context.now,
    )
    provider = await providers.create(configuration, root, is_stored=True)
    if isinstance(provider, BuiltinCA) and root:
        names = x509.SubjectAlternativeName([x509.DNSName("check.invalid")])
        await provider.vouch(read_certificate(root).public_key(), names)


async def _refuse_change(request: CARequest) -> None:
    raise InvalidRequest("the provider changes its stored data when it is created")


AUTHORITY = ObjectKind(
    "certificate authority",
    lambda context: [(row.provider, row) for row in context.store.tables.ca_config.rows.values() if row.provider],
    _check_authority,
    "It signs nothing, so the mesh gets no certificates. Give it another configuration with 'connect ca set-config'.",
)
