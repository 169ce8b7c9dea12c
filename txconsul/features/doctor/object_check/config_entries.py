"""Validates the config entries, and names those with which the mesh behaves otherwise than Consul's."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from txconsul.api.methods.mesh.envoy_customizations import Customizations, of_entry
from txconsul.connect.envoy_validation import validate_entry
from txconsul.connect.rbac.policies import later_restrictions
from txconsul.features.doctor.object_check import applied_settings
from txconsul.features.doctor.object_check.kinds import CheckContext, ObjectKind, Problems, differs, fails
from txconsul.records.catalog.services import SERVERS_SERVICE, EnvoyExtension
from txconsul.records.codec.config_entry import kind_of
from txconsul.records.command import Command
from txconsul.records.config_entry.api_gateway import APIGatewayConfigEntry
from txconsul.records.config_entry.api_gateway_routes import HTTPRouteConfigEntry
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.envoy.extensions import LAMBDA
from txconsul.records.config_entry.ingress_gateway import IngressGatewayConfigEntry
from txconsul.records.config_entry.intentions import IntentionHTTPPermission, ServiceIntentionsConfigEntry
from txconsul.records.config_entry.jwt_provider import JWTProviderConfigEntry
from txconsul.records.config_entry.mesh import MeshConfigEntry
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.operator.object_problems import ObjectProblem
from txconsul.state.store import Store

#: The extensions whose failure refuses traffic here, but not in Consul.
_REFUSING_EXTENSIONS = ("builtin/ext-authz", "builtin/wasm")
#: The releases of Consul whose Envoys ask their agent about each connection.
_BEFORE_1_9 = re.compile(r"1\.[0-8]\.")


def _entries(context: CheckContext) -> Iterator[tuple[str, ConfigEntry]]:
    for entry in [*context.store.tables.config_entries.rows.values()]:
        yield f"{entry.KIND}/{entry.entry_name}", entry


async def _check_entry(context: CheckContext, entry: ConfigEntry) -> Problems:
    await context.run(validate_entry(entry))
    problems = [*needs_mesh_write(context, of_entry(entry))]
    if isinstance(entry, ServiceConfigEntry | ProxyConfigEntry):
        problems += _extension_problems(entry.envoy_extensions or ())
    elif isinstance(entry, ServiceIntentionsConfigEntry):
        problems += _intention_differences(entry)
        problems += _precedence_differences(entry, context)
        problems += _last_allow_differences(entry, context)
    elif isinstance(entry, APIGatewayConfigEntry | IngressGatewayConfigEntry):
        problems += _gateway_differences(entry, context.store)
    elif isinstance(entry, HTTPRouteConfigEntry):
        problems += applied_settings.of_route(entry, context.store)
    elif isinstance(entry, JWTProviderConfigEntry):
        problems += applied_settings.of_jwt_provider(entry)
    return problems


def needs_mesh_write(context: CheckContext, customizations: Customizations) -> Iterator[ObjectProblem]:
    """Yield the difference for an object with values that Consul lets a service's own token write."""
    names = [setting[0] for setting in customizations.settings] + ["EnvoyExtensions"] * bool(customizations.extensions)
    if names and context.uses_acls:
        cause = f"A token needs mesh:write to set or change {names[0]}."
        yield differs(cause, mesh_write_advice("the tokens that write it, also for new instances"))


def mesh_write_advice(tokens: str) -> str:
    """Return the advice to give that permission to some tokens. The check cannot tell which tokens are meant."""
    return (
        f'Add mesh = "write" to {tokens}. That also permits changing the configuration of the whole mesh. This finding'
        " then stays."
    )


def _extension_problems(extensions: Sequence[EnvoyExtension]) -> Iterator[ObjectProblem]:
    names = {extension.name for extension in extensions}
    if LAMBDA in names:
        yield fails(f"txconsul lacks the extension {LAMBDA}.", "Call the function in another way, and remove it.")
    for name in sorted(names.intersection(_REFUSING_EXTENSIONS)):
        yield differs(f"Traffic is refused while {name} fails.", "Make sure that its service or module is available.")


def _intention_differences(entry: ServiceIntentionsConfigEntry) -> Iterator[ObjectProblem]:
    permissions = [rule for source in entry.sources or () if source for rule in source.permissions or () if rule]
    if entry.jwt is not None or any(rule.jwt is not None for rule in permissions):
        yield differs("A request without the required JWT is refused.", "Make sure that all its callers send one.")
    denials = [rule.http for rule in permissions if rule.action == "deny" and rule.http is not None]
    if any(map(_matches_missing_header, denials)):
        cause = "Its 'deny' with Invert also refuses requests without that header."
        yield differs(cause, "To let those pass, add a condition with Present = true for that header to it.")


def _matches_missing_header(denial: IntentionHTTPPermission) -> bool:
    """Return whether a denial inverts the comparison of a header that none of its other conditions requires."""
    headers = [header for header in denial.header or () if header is not None]
    required = {header.name.lower() for header in headers if not header.invert}
    return any(header.invert and not header.present and header.name.lower() not in required for header in headers)


def _precedence_differences(entry: ServiceIntentionsConfigEntry, context: CheckContext) -> Iterator[ObjectProblem]:
    """
    Yield a difference if the source C{*} of an entry overrides intentions for the destination C{*}. Against its own
    precedence, Consul's Envoy follows the latter, unless their action is that of the default policy.
    """
    action_by_source = {(source.peer, source.name): source.action for source in entry.sources or () if source}
    wildcard_entry = context.store.config_entries.get(entry.KIND, "*")
    if not isinstance(wildcard_entry, ServiceIntentionsConfigEntry):
        return
    overridden = {
        source.action: source.name
        for source in wildcard_entry.sources or ()
        if source
        and (source.peer, source.name) not in action_by_source
        and source.action not in (action_by_source.get((source.peer, "*"), source.action), context.intention_policy)
    }
    servers = context.store.catalog.service_nodes(SERVERS_SERVICE)[1] if overridden else ()
    if any(_BEFORE_1_9.match((server.service_meta or {}).get("version", "")) for server in servers):
        return
    for action, name in sorted(overridden.items()):
        cause = f"Its source * overrides intentions such as {name} => * ({action}). Consul's Envoy follows those."
        yield differs(cause, f"To keep that, add those sources to this entry, with the action {action}.")


def _last_allow_differences(entry: ServiceIntentionsConfigEntry, context: CheckContext) -> Iterator[ObjectProblem]:
    """Yield a difference if a later intention can deny requests that Consul leaves to a default policy that allows."""
    if context.intention_policy == "deny" or not any(source and source.permissions for source in entry.sources or ()):
        return
    if later := next(later_restrictions(context.store.intentions.for_destination(entry.name)), None):
        pair = f"{later.source_name} => {later.destination_name}"
        yield differs(
            f"If the default policy allows, {pair} can deny requests that match no permission. Consul allows those.",
            "To keep them open, add a last permission that allows the PathPrefix /. This finding then stays.",
        )


def _gateway_differences(
    entry: APIGatewayConfigEntry | IngressGatewayConfigEntry, store: Store
) -> Iterator[ObjectProblem]:
    mesh = store.config_entries.get(MeshConfigEntry.KIND, "mesh")
    normalization = mesh.request_normalization if isinstance(mesh, MeshConfigEntry) else None
    if not (normalization and normalization.insecure_disable_path_normalization) and any(
        listener.protocol != "tcp" for listener in entry.listeners or ()
    ):
        cause = "The gateway normalizes paths: /a/../b becomes /b."
        yield differs(
            cause,
            "Make sure that no client relies on such paths. InsecureDisablePathNormalization in the mesh entry's"
            " RequestNormalization keeps them, but at all sidecars and gateways: /x/../admin then passes every"
            " intention that denies /admin.",
        )


def _unknown_kinds(context: CheckContext) -> list[tuple[str, str]]:
    kinds = {kind_of(value) for value in context.store.tables.preserved.get(int(Command.CONFIG_ENTRY), ())}
    return [(kind, kind) for kind in sorted(kinds)]


async def _report_unknown_kind(context: CheckContext, kind: str) -> Problems:
    cause = "txconsul lacks this kind. Its entries stay in snapshots, but have no effect."
    return [fails(cause, "Delete them in Consul, and whatever refers to them, before the move.")]


CONFIG_ENTRIES = ObjectKind(
    "config entry",
    _entries,
    _check_entry,
    "Envoy would reject this value, so that part is left out or denies. Correct it with 'config write'.",
)
UNKNOWN_KINDS = ObjectKind("kind of config entries", _unknown_kinds, _report_unknown_kind, "")
