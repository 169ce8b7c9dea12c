"""C{txconsul acl auth-method}."""

from __future__ import annotations

from collections.abc import Mapping

from txconsul.cli.command_call import FORMAT_FLAG, Call, Failed, command, failing
from txconsul.cli.commands.acl.format import META, auth_method_lines, show_all, show_auth_method
from txconsul.cli.commands.acl.object_requests import AUTH_METHOD, changed_fields
from txconsul.cli.http_flags import HTTP_FLAGS, HTTP_WRITE_FLAGS
from txconsul.cli.input_data import decode_json, load_text
from txconsul.language.go.flags import BOOL, DURATION, STRING, Flag
from txconsul.records.weak_decode import folded

_NAME = Flag("name", STRING, "Name of the auth method. Required.")
_FIELD_FLAGS = (
    Flag("config", STRING, "The configuration as JSON; @ and the name of a file with it, or - for standard input."),
    Flag("description", STRING, "What the auth method is for."),
    Flag("display-name", STRING, "Name for user interfaces."),
    Flag("max-token-ttl", DURATION, "How long the tokens of logins are valid; for ever by default."),
    _NAME,
    Flag("token-locality", STRING, "local, or global for tokens that are valid in all datacenters."),
    Flag("token-name-format", STRING, "Template for the names of tokens, such as ${auth_method_name}-${value.user}."),
    Flag("kubernetes-ca-cert", STRING, "Authority of the Kubernetes API, as PEM, or @ and the name of a file with it."),
    Flag("kubernetes-host", STRING, "Address of the Kubernetes API."),
    Flag("kubernetes-service-account-jwt", STRING, "Token of a service account that may review other tokens."),
    FORMAT_FLAG,
    META,
    *HTTP_WRITE_FLAGS,
)


def _kubernetes_config(call: Call) -> dict[str, str]:
    """
    The configuration that the C{-kubernetes} flags give.

    @raise Failed: a file cannot be read, or is empty.
    """
    flags = call.flags
    ca_certificate = flags["kubernetes-ca-cert"]
    if ca_certificate:
        ca_certificate = load_text(ca_certificate, call.stdin)
        if not ca_certificate:
            raise Failed("Kubernetes CA Cert is empty")
    config = {
        "Host": flags["kubernetes-host"],
        "CACert": ca_certificate,
        "ServiceAccountJWT": flags["kubernetes-service-account-jwt"],
    }
    return {name: value for name, value in config.items() if value}


def _load_config(call: Call, error_prefix: str) -> Mapping[str, object]:
    """
    Load the JSON object that C{-config} gives.

    @param error_prefix: the start of the error message for invalid JSON.
    @raise Failed: the text cannot be read, or is not a JSON object.
    """
    text = load_text(call.flags["config"], call.stdin)
    with failing(error_prefix, Failed):
        config = decode_json(text)
    if not isinstance(config, dict):
        raise Failed(f"{error_prefix}: it is no object")
    return config


@command(FORMAT_FLAG, META, *HTTP_FLAGS)
def list_(call: Call) -> None:
    """
    Usage: txconsul acl auth-method list [options]

      Lists all auth methods, without their configurations.
    """
    show_all(call, AUTH_METHOD.list_all(call.client()), auth_method_lines, "Name")


@command(_NAME, FORMAT_FLAG, META, *HTTP_FLAGS)
def read(call: Call) -> None:
    """
    Usage: txconsul acl auth-method read [options]

      Shows an auth method.

          $ txconsul acl auth-method read -name=ci
    """
    name = call.required_flag("name")
    show_auth_method(call, AUTH_METHOD.read(call.client(), name))


@command(Flag("type", STRING, "Type of the auth method: jwt, kubernetes or oidc. Required."), *_FIELD_FLAGS)
def create(call: Call) -> None:
    """
    Usage: txconsul acl auth-method create [options]

      Creates an auth method.

          $ txconsul acl auth-method create -name=ci -type=jwt -config=@ci.json
    """
    flags = call.flags
    for name in ("type", "name"):
        call.required_flag(name, f"Missing required '-{name}' flag\n{call.command.help}")
    if flags["max-token-ttl"] < 0:
        raise Failed("-max-token-ttl must not be negative")
    kubernetes_config = _kubernetes_config(call)
    if flags["config"] and kubernetes_config:
        raise Failed("Cannot use command line arguments with '-config' flags")
    if flags["config"]:
        config = _load_config(call, "Error parsing JSON configuration file")
    else:
        config = kubernetes_config
        for flag, field in (("host", "Host"), ("ca-cert", "CACert"), ("service-account-jwt", "ServiceAccountJWT")):
            if flags["type"] == "kubernetes" and field not in config:
                raise Failed(f"Missing required '-kubernetes-{flag}' flag")
    fields = {
        "Name": flags["name"],
        "Type": flags["type"],
        "DisplayName": flags["display-name"],
        "Description": flags["description"],
        "TokenLocality": flags["token-locality"],
        "MaxTokenTTL": flags["max-token-ttl"],
        "Config": config or None,
    }
    if flags["token-name-format"]:  # Consul 1.21 does not know the field
        fields["TokenNameFormat"] = flags["token-name-format"]
    show_auth_method(call, AUTH_METHOD.create(call.client(), fields))


@command(Flag("no-merge", BOOL, "Remove the fields that no flag gives, except name and type."), *_FIELD_FLAGS)
def update(call: Call) -> None:
    """
    Usage: txconsul acl auth-method update [options]

      Changes an auth method. The fields that no flag gives stay, unless with
      -no-merge.

          $ txconsul acl auth-method update -name=ci -config=@ci.json
    """
    flags = call.flags
    name = call.required_flag("name", "Cannot update an auth method without specifying the -name parameter")
    client = call.client()
    current = AUTH_METHOD.read_for_update(client, name)
    kubernetes_config = _kubernetes_config(call)
    if flags["config"] and kubernetes_config:
        raise Failed("Cannot use command line arguments with '-config' flag")
    old = {} if flags["no-merge"] else current
    config = old.get("Config")
    if flags["config"]:
        config = _load_config(call, "Error parsing JSON for auth method config")
    elif kubernetes_config:
        replaced_keys = set(map(folded, kubernetes_config))
        config = {key: value for key, value in (config or {}).items() if folded(key) not in replaced_keys}
        config |= kubernetes_config
    changes = {
        "display-name": ("DisplayName", flags["display-name"]),
        "description": ("Description", flags["description"]),
        "token-locality": ("TokenLocality", flags["token-locality"]),
        "token-name-format": ("TokenNameFormat", flags["token-name-format"]),
        "max-token-ttl": ("MaxTokenTTL", flags["max-token-ttl"]),
    }
    fixed_fields = {"Name": current["Name"], "Type": current["Type"]}
    fields = {**old, **changed_fields(call, changes), **fixed_fields, "Config": config}
    show_auth_method(call, AUTH_METHOD.update(client, name, fields, current))


@command(_NAME, *HTTP_WRITE_FLAGS)
def delete(call: Call) -> None:
    """
    Usage: txconsul acl auth-method delete [options]

      Deletes an auth method, its binding rules and the tokens of its logins.

          $ txconsul acl auth-method delete -name=ci
    """
    name = call.required_flag("name")
    AUTH_METHOD.delete(call, call.client(), name)
