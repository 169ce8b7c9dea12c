"""The credentials, their long-lived users, and the ways in which the manual replaces them."""

import json
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from tests.credentials import users
from tests.credentials.sites import NEW, OLD, Site


class Step(NamedTuple):
    """
    What an operator does.

    @ivar run: returns the agent's response, if there is one.
    @ivar warning: a text that this response and the log must have; empty if there must be no warning.
    @ivar in_use: the token that applies afterwards.
    """

    run: Callable[[Site], object]
    warning: str = ""
    in_use: str = NEW


def reload(warning="", in_use=NEW):
    return Step(Site.reload, warning, in_use)


class Way(NamedTuple):
    """
    One way to replace a credential.

    @ivar configure: runs before the agent starts, and C{begin} after that. One of them gives it the old token.
    @ivar afterwards: a reload that may follow the steps, and then what its warning advises.
    """

    name: str
    steps: Sequence[Step]
    afterwards: Sequence[Step] = (reload(),)
    configure: Callable[[Site], object] = lambda site: None
    begin: Callable[[Site], object] = lambda site: None


def in_file(edit):
    """Return the way that changes a setting by C{edit(site, secret)}, and reloads."""

    def change(site):
        edit(site, NEW)
        return site.reload()

    return Way("file", [Step(change)], configure=lambda site: edit(site, OLD))


def agent_token(kind):
    """Return the ways for one of C{acl.tokens}. Their names say where the old token is from, and where the new one."""

    def command(site, secret=NEW):
        return site.write(f"agent/token/{kind}", {"Token": secret}, at=site.agent)

    def old_file_with_persistence(site):
        site.persist_tokens()
        file.configure(site)

    file = in_file(lambda site, secret: site.tokens.update({kind: secret}))
    (edit,), old_command = file.steps, partial(command, secret=OLD)
    kept, replaced = f"which a restart loses: {kind}", f"with those of the configuration: {kind}"
    returns, hides = f"another {kind} token, which returns", f"hide different ones in the configuration: {kind}"
    return [
        file,
        Way("command", [Step(command)], [reload(kept)], begin=old_command),
        Way("commandThenFile", [edit._replace(warning=replaced)], begin=old_command),
        Way("fileThenCommand", [Step(command, returns)], [reload(replaced, OLD), edit], file.configure),
        Way("stored", [Step(command)], configure=Site.persist_tokens, begin=old_command),
        Way("fileThenStored", [Step(command)], [reload(hides), edit], old_file_with_persistence),
        Way(
            "storedThenFile", [Step(edit.run, hides, OLD), Step(command)], [reload()], Site.persist_tokens, old_command
        ),
    ]


def _edit_services(site, secret):
    for service in site.services:
        service["token"] = secret


def _register(site, secret=NEW):
    for service in site.services:
        body = json.dumps(service).replace("alias_", "Alias")  # the API has other names for these fields
        response = site.write("agent/service/register", body, at=site.agent, secret=secret)
    return response


def _without_service_files(site):
    del site.agent.configuration["services"]


def _write_token_file(site, secret=NEW):
    site.token_file = site.folder / "token"
    site.token_file.write_text(secret)


def _edit(setting):
    """Return a function that sets the C{token} in a block of the configuration, or in the first of a list of them."""

    def edit(site, secret):
        block = site.agent.configuration[setting]
        (block[0] if isinstance(block, list) else block)["token"] = secret

    return edit


class Credential(NamedTuple):
    """
    @ivar users: all that can use it, and follow a replacement without a restart.
    @ivar seconds: after which nothing uses the old token.
    @ivar other_tokens: the kinds of C{acl.tokens} that the agent has beside it.
    """

    users: Sequence[type[users.User]]
    ways: Sequence[Way]
    seconds: float = 1
    other_tokens: Sequence[str] = ("agent",)


_REGISTRATION = "config_file_service_registration"
_OF_AGENT = (users.Node, users.ExternalCheck)
_OF_SERVICES = (users.Instance, users.AliasCheck, users.SidecarDefaults)
_OF_MESH = (users.Programs, users.Proxy)
_WITHOUT_TOKEN = (
    users.KeyEvents,
    users.BlockingQuery,
    users.Requests,
    users.Watch,
    users.DNS,
    users.InstanceWithoutToken,
)
_REPLICATION = (users.ACLReplication, users.EntryReplication, users.KeyReplication)

#: The kinds of C{acl.tokens}, and then the other credentials.
CREDENTIALS = {
    "default": Credential(
        (*_WITHOUT_TOKEN, *_OF_MESH, *_OF_AGENT, *_OF_SERVICES), agent_token("default"), other_tokens=()
    ),
    "agent": Credential((*_OF_AGENT, users.SidecarDefaults), agent_token("agent"), other_tokens=[_REGISTRATION]),
    "agent_recovery": Credential((users.Recovery,), agent_token("agent_recovery")),
    _REGISTRATION: Credential((users.Instance,), agent_token(_REGISTRATION)),
    "dns": Credential((users.DNS,), agent_token("dns")),
    "replication": Credential(_REPLICATION, agent_token("replication")),
    "service": Credential(
        _OF_SERVICES,
        [
            in_file(_edit_services),
            Way("api", [Step(_register)], configure=_without_service_files, begin=partial(_register, secret=OLD)),
        ],
    ),
    "watch": Credential((users.Watch,), [in_file(_edit("watches"))]),
    "external_checks": Credential((users.ExternalCheck,), [in_file(_edit("external_checks"))]),
    "token_file": Credential(
        _OF_MESH, [Way("file", [Step(_write_token_file)], configure=partial(_write_token_file, secret=OLD))], 10
    ),
}

#: The pairs of a credential and a user that need a restart, with the page and the sentence that say so.
RESTARTS = {
    ("initial_management", "a new leader"): (
        "acl.md",
        "To delete the token for good, first remove the setting from all servers and restart them.",
    ),
    ("kv_replication", "replication of keys"): (
        "keys.md",
        "A new `token` in the block needs a restart of the servers, so delete the old token only after that.",
    ),
    ("token_file", "Envoy"): (
        "mesh/envoy.md",
        "Envoy gets its token at its start, so restart it with a new token before you delete the old one.",
    ),
    ("token_file", "txconsul watch"): (
        "watches.md",
        "The command reads its token only once, also from a file, so restart it before you delete that token.",
    ),
}
