"""C{txconsul acl token}."""

from __future__ import annotations

from txconsul.cli.api_client import APIClient, StatusError
from txconsul.cli.command_call import FORMAT_FLAG, Call, Failed, command
from txconsul.cli.commands.acl.format import META, show, show_all, token_lines
from txconsul.cli.commands.acl.link_flags import (
    IDENTITY_FLAGS,
    POLICY_FLAGS,
    ROLE_FLAGS,
    TEMPLATE_FLAGS,
    TEMPLATE_UPDATE_FLAGS,
    append_flags,
    links,
    merge,
    merge_services,
    node_identities,
    require_link,
    service_identities,
    templated_policies,
    templates_after_update,
)
from txconsul.cli.commands.acl.object_requests import (
    POLICY,
    ROLE,
    TOKEN,
    ACLObjectKind,
    Item,
    UnknownPrefix,
    call_api,
    change_if_unchanged,
    changed_fields,
)
from txconsul.cli.durations import DURATION_WITH_DAYS
from txconsul.cli.go_error_messages import go_quoted
from txconsul.cli.http_flags import HTTP_FLAGS, HTTP_WRITE_FLAGS
from txconsul.errors import is_missing_token
from txconsul.language.go.flags import BOOL, DURATION, STRING, Flag
from txconsul.records.codec.apipath import api_path
lazy from txconsul.cli.commands.acl.token_expanded import expanded_token_lines
lazy from txconsul.cli.commands.acl.token_use import used_token_lines, with_last_use, with_last_use_if_possible

_ACCESSOR_FLAGS = (
    Flag("accessor-id", STRING, "Accessor ID of the token; its beginning is enough."),
    Flag("id", STRING, "The older name of -accessor-id.", hidden=True),
)
_NAME = Flag("name", STRING, "Name of the token; it need not be unique.")
_CERTAIN_PREFIX_LENGTH = 8
_MISSING = "Must specify the -accessor-id parameter"
_MISSING_UPDATE = "Cannot update a token without specifying the -accessor-id parameter"


def _accessor_id(call: Call, client: APIClient, missing: str, error_prefix: str = "") -> str:
    """
    Return the whole accessor ID of the token that C{-accessor-id} or C{-id} names.

    @param missing: the error message if neither flag is given.
    @raise Failed: neither flag is given, or no token matches, or several do.
    """
    id = call.flags["accessor-id"]
    if id:
        call.warn_ignored("with -accessor-id", "id")
    if not id and call.flags["id"]:
        id = call.flags["id"]
        call.print_error("Use the -accessor-id parameter to specify token by Accessor ID")
    if not id:
        raise Failed(missing)
    return TOKEN.full_id(client, id, error_prefix)


@command(
    Flag("last-used", BOOL, "Show when each token was last used; the default on a terminal."),
    Flag("unused", DURATION_WITH_DAYS, "List only the tokens that are certainly unused for this long."),
    FORMAT_FLAG,
    META,
    *HTTP_FLAGS,
)
def list_(call: Call) -> None:
    """
    Usage: txconsul acl token list [options]

      Lists all tokens. It shows their secrets only to a token with acl:write.

          $ txconsul acl token list -unused=720h
    """
    if call.flags["unused"] < 0:
        raise Failed("-unused must not be negative")
    tokens = TOKEN.list_all(call.client())
    if call.flags["unused"] or call.flags["last-used"]:
        tokens = with_last_use(call, tokens, call.flags["unused"])
    elif call.writes_to_terminal and not call.wants_json():
        tokens = with_last_use_if_possible(call, tokens)
    show_all(call, tokens, used_token_lines, between="\n")


@command(
    Flag("expanded", BOOL, "Show also the rules of the token's policies and roles."),
    Flag("self", BOOL, "Show the token of this request."),
    FORMAT_FLAG,
    META,
    *_ACCESSOR_FLAGS,
    *HTTP_FLAGS,
)
def read(call: Call) -> None:
    """
    Usage: txconsul acl token read [options]

      Shows a token, or with -self the token that the command itself uses.

          $ txconsul acl token read -accessor-id=986193
          $ txconsul acl token read -self
    """
    client = call.client()
    if call.flags["self"]:
        if call.flags["expanded"]:
            raise Failed("Cannot use both -expanded and -self. Instead, use -expanded and -accessor-id=<accessor id>.")
        call.warn_ignored("with -self", "accessor-id", "id")
        show(call, call_api(client, "GET", "/v1/acl/token/self", "Error reading token"), token_lines)
        return
    id = _accessor_id(call, client, _MISSING)
    path, error_prefix = api_path(TOKEN.path, id), f"Error reading token {go_quoted(id)}"
    if call.flags["expanded"]:
        show(call, call_api(client, "GET", path, error_prefix, expanded="true"), expanded_token_lines)
    else:
        show(call, call_api(client, "GET", path, error_prefix), token_lines)


@command(
    Flag("accessor", STRING, "Accessor ID for the token, a UUID; random by default."),
    Flag("description", STRING, "What the token is for."),
    Flag("expires-ttl", DURATION, "How long the token is valid; for ever by default."),
    Flag("local", BOOL, "Make a token that is valid in this datacenter only."),
    _NAME,
    Flag("secret", STRING, "Secret of the token, a UUID; random by default."),
    FORMAT_FLAG,
    META,
    *POLICY_FLAGS,
    *ROLE_FLAGS,
    *IDENTITY_FLAGS,
    *TEMPLATE_FLAGS,
    *HTTP_WRITE_FLAGS,
)
def create(call: Call) -> None:
    """
    Usage: txconsul acl token create [options]

      Creates a token. It needs at least one policy, role, identity or templated
      policy.

          $ txconsul acl token create -description=shop -policy-name=shop
          $ txconsul acl token create -service-identity=cart -expires-ttl=8h
    """
    flags = call.flags
    link_flags = "policy-name policy-id role-name role-id service-identity node-identity"
    require_link(call, "token", [*link_flags.split(), "templated-policy", "templated-policy-file"], ", or")
    if flags["expires-ttl"] < 0:
        raise Failed("-expires-ttl must not be negative")
    client = call.client()
    fields = {
        "AccessorID": flags["accessor"],
        "SecretID": flags["secret"],
        "Description": flags["description"],
        "Local": flags["local"],
        "ServiceIdentities": service_identities(flags["service-identity"]),
        "NodeIdentities": node_identities(flags["node-identity"]),
        "TemplatedPolicies": templated_policies(call),
        "Policies": links(client, POLICY, flags["policy-name"], flags["policy-id"]),
        "Roles": links(client, ROLE, flags["role-name"], flags["role-id"]),
    }
    if flags["name"]:  # Consul 1.21 does not know the field
        fields["Name"] = flags["name"]
    if flags["expires-ttl"] > 0:
        fields["ExpirationTTL"] = flags["expires-ttl"]
    show(call, TOKEN.create(client, fields), token_lines)


@command(
    Flag("description", STRING, "What the token is for."),
    _NAME,
    FORMAT_FLAG,
    META,
    *_ACCESSOR_FLAGS,
    *POLICY_FLAGS,
    *ROLE_FLAGS,
    *IDENTITY_FLAGS,
    *append_flags(POLICY_FLAGS + ROLE_FLAGS + IDENTITY_FLAGS),
    *TEMPLATE_UPDATE_FLAGS,
    *(
        Flag(f"merge-{what}", BOOL, "An older way to say -append-.", hidden=True)
        for what in ("policies", "roles", "service-identities", "node-identities")
    ),
    *HTTP_WRITE_FLAGS,
)
def update(call: Call) -> None:
    """
    Usage: txconsul acl token update [options]

      Changes a token. The values of flags replace those that it has; the values
      of flags with append- are added. All else stays. An empty value removes:

          $ txconsul acl token update -accessor-id=986193 -service-identity=

          $ txconsul acl token update -accessor-id=986193 -append-policy-name=shop
    """
    flags = call.flags
    client = call.client()
    id = _accessor_id(call, client, _MISSING_UPDATE, "Error determining token Accessor ID")
    current = _read_at_owner(client, id)
    fields = current | changed_fields(
        call, {"description": ("Description", flags["description"]), "name": ("Name", flags["name"])}
    )
    fields["Policies"] = _links_after_update(call, client, POLICY, fields.get("Policies"))
    fields["Roles"] = _links_after_update(call, client, ROLE, fields.get("Roles"))
    fields["ServiceIdentities"] = _identities_after_update(call, "service", fields.get("ServiceIdentities"))
    fields["NodeIdentities"] = _identities_after_update(call, "node", fields.get("NodeIdentities"))
    added, replacements = templated_policies(call, "append-"), templated_policies(call, "replace-")
    if added and (replacements or flags["replace-templated-policy-file"]):
        raise Failed("Cannot combine the use of -append-templated-policy flags with replace-templated-policy")
    fields["TemplatedPolicies"] = templates_after_update(call, fields, added, replacements)
    path, error_prefix = api_path(TOKEN.path, id), f"Failed to update token {id}"
    show(call, change_if_unchanged(client, "PUT", path, error_prefix, current, fields), token_lines)


def _read_at_owner(client: APIClient, id: str) -> Item:
    """Read a token in order to change it. Unless it is local, the client uses the primary datacenter from now on."""

    def read_token() -> Item:
        token: Item = call_api(client, "GET", api_path(TOKEN.path, id), "Error when retrieving current token")
        return token

    try:
        token = read_token()
    except StatusError as error:
        if is_missing_token(error) and client.use_primary() and not (token := read_token()).get("Local"):
            return token  # it is not replicated yet
        raise
    return read_token() if not token.get("Local") and client.use_primary() else token


def _links_after_update(
    call: Call, client: APIClient, resource: ACLObjectKind, current: list[Item] | None
) -> list[Item]:
    flags, kind = call.flags, resource.name
    names, ids = flags[f"{kind}-name"], flags[f"{kind}-id"]
    more_names, more_ids = flags[f"append-{kind}-name"], flags[f"append-{kind}-id"]
    if (names or ids) and (more_names or more_ids):
        raise Failed(f"Cannot combine the use of {kind}-id/{kind}-name flags with append- variants.")
    if (names or ids) and not flags[f"merge-{resource.plural}"]:
        return links(client, resource, names, ids)
    return merge(current, links(client, resource, names or more_names, ids or more_ids), "ID", "Name")


def _identities_after_update(call: Call, kind: str, current: list[Item] | None) -> list[Item]:
    replacing, appending = call.flags[f"{kind}-identity"], call.flags[f"append-{kind}-identity"]
    if replacing and appending:
        raise Failed(f"Cannot combine the use of {kind}-identity flag with append-{kind}-identity.")
    new = (node_identities if kind == "node" else service_identities)(replacing or appending)
    if replacing and not call.flags[f"merge-{kind}-identities"]:
        return new
    return merge(current, new) if kind == "node" else merge_services(current, new)


@command(
    Flag("description", STRING, "What the new token is for; by default the old one's description."),
    FORMAT_FLAG,
    *_ACCESSOR_FLAGS,
    *HTTP_WRITE_FLAGS,
)
def clone(call: Call) -> None:
    """
    Usage: txconsul acl token clone [options]

      Creates a token with the same rights as another one.

          $ txconsul acl token clone -accessor-id=986193 -description="new shop"
    """
    client = call.client()
    id = _accessor_id(call, client, _MISSING_UPDATE, "Error determining token Accessor ID")
    fields = {"Description": call.flags["description"]}
    show(call, call_api(client, "PUT", api_path(TOKEN.path, id, "clone"), "Error cloning token", fields), token_lines)


@command(*_ACCESSOR_FLAGS, *HTTP_WRITE_FLAGS)
def delete(call: Call) -> None:
    """
    Usage: txconsul acl token delete [options]

      Deletes a token.

          $ txconsul acl token delete -accessor-id=986193
    """
    client = call.client()
    try:
        id = _accessor_id(call, client, _MISSING)
    except StatusError, UnknownPrefix:
        if not call.flags["datacenter"] or not (id := _id_in_own_datacenter(call, client)):
            raise
    TOKEN.delete(call, client, id)


def _id_in_own_datacenter(call: Call, client: APIClient) -> str:
    """
    Return the whole ID of a token that the named datacenter has not listed; empty unless exactly one matches.

    It is global, or an earlier release has created it in the agent's datacenter instead. A short prefix finds no local
    token, since it may match by chance.
    """
    prefix = call.flags["accessor-id"] or call.flags["id"]
    try:
        tokens = [token for token in TOKEN.list_all(client, dc="") if token["AccessorID"].startswith(prefix)]
    except StatusError:
        return ""
    is_certain = len(tokens) == 1 and (not tokens[0].get("Local") or len(prefix) >= _CERTAIN_PREFIX_LENGTH)
    return tokens[0]["AccessorID"] if is_certain else ""
