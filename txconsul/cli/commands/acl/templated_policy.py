"""C{txconsul acl templated-policy}."""

from __future__ import annotations

from collections.abc import Iterator

from txconsul.cli.command_call import FORMAT_FLAG, Call, Failed, command
from txconsul.cli.commands.acl.format import META, show, show_policy
from txconsul.cli.commands.acl.link_flags import VAR, templated_policies
from txconsul.cli.commands.acl.object_requests import Item, call_api
from txconsul.cli.go_error_messages import go_quoted
from txconsul.cli.http_flags import HTTP_FLAGS
from txconsul.language.go.flags import STRING, Flag
from txconsul.records.codec.apipath import api_path


@command(FORMAT_FLAG, *HTTP_FLAGS)
def list_(call: Call) -> None:
    """
    Usage: txconsul acl templated-policy list [options]

      Lists the templates.
    """
    error_prefix = "Failed to retrieve the templated policies list"
    by_name = call_api(call.client(), "GET", "/v1/acl/templated-policies", error_prefix)
    show(call, by_name, lambda templates, meta: sorted(templates))


@command(Flag("name", STRING, "Name of the template. Required."), FORMAT_FLAG, META, *HTTP_FLAGS)
def read(call: Call) -> None:
    """
    Usage: txconsul acl templated-policy read [options]

      Shows a template.

          $ txconsul acl templated-policy read -name=builtin/service
    """
    name = call.required_flag("name")
    path = api_path("/v1/acl/templated-policy/name", name)
    template = call_api(call.client(), "GET", path, f"Error reading templated policy {go_quoted(name)}")
    show(call, template, _template_lines)


def _template_lines(item: Item, meta: bool) -> Iterator[str]:
    name, schema = item["TemplateName"], item["Schema"]
    yield f"Name:            {name}"
    yield f"Description:     {item['Description']}"
    yield "Input variables:" if schema else "Input variables: None"
    if schema:
        yield "\tName: String - Required - Whose it is."
    yield "Example usage:"
    yield f"\tconsul acl token create -templated-policy {name}{' -var name:api' if schema else ''}"
    if meta:
        yield from ("Schema:", schema, "") if schema else ()
        yield from ("Raw Template:", item["Template"])


@command(
    Flag("file", STRING, "File with the template's name and variables.", into="templated-policy-file"),
    Flag("name", STRING, "Name of the template.", into="templated-policy"),
    VAR,
    FORMAT_FLAG,
    *HTTP_FLAGS,
)
def preview(call: Call) -> None:
    """
    Usage: txconsul acl templated-policy preview [options]

      Shows the policy that a template gives.

          $ txconsul acl templated-policy preview -name=builtin/dns
    """
    if not call.flags["templated-policy"] and not call.flags["templated-policy-file"]:
        raise Failed("Cannot preview a templated policy without specifying -name or -file")
    policies = templated_policies(call)
    if len(policies) != 1:
        raise Failed("Can only preview a single templated policy at a time.")
    path = api_path("/v1/acl/templated-policy/preview", policies[0]["TemplateName"])
    variables = policies[0]["TemplateVariables"] or {}
    show_policy(
        call, call_api(call.client(), "POST", path, "Failed to generate the templated policy preview", variables)
    )
