"""
Find other agents among the instances of Amazon EC2 or the tasks of ECS, by a tag: C{provider=aws}.

The library botocore asks for credentials in many places. Those that are requests to a metadata address are removed,
unless the settings have C{instance_role=true}. Only an AWS profile with C{credential_source} can still name one. With
that setting, a missing region is taken from the metadata too.

Source: the documentation of Consul's cloud auto-join, and of go-discover.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from typing import TYPE_CHECKING

from twisted.logger import Logger
from twisted.plugin import IPlugin
from zope.interface import implementer

from txconsul.agent.aws_session import AwsSession
from txconsul.agent.joining.provider_plugins import in_thread
from txconsul.basics.credentials import without_password
from txconsul.interfaces import IAddressProvider, INetwork
from txconsul.language.go.strconv import parse_bool

if TYPE_CHECKING:
    from botocore.client import BaseClient
    from botocore.session import Session
    from twisted.internet.defer import Deferred

#: Timeouts of a request in seconds, and the number of attempts.
_CONNECT_SECONDS, _READ_SECONDS, _ATTEMPTS = 5, 20, 2
#: Names of botocore's sources of credentials that send requests to a metadata address.
_METADATA_SOURCES = ("iam-role", "container-role")
#: The number of tasks that ECS describes at once.
_TASKS_MAX = 100

_ADDRESS_TYPES = ("private_v4", "public_v4", "public_v6")
#: The region at the start of the name of a zone, such as C{us-west-2-lax-1a}.
_REGION = re.compile(r"[a-z-]+\d+")

_log = Logger("txconsul.agent")


@implementer(IPlugin, IAddressProvider)
class AwsProvider:
    """C{provider=aws}, with go-discover's keys."""

    name = "aws"

    def addresses(self, settings: Mapping[str, str], network: INetwork) -> Deferred[list[str]]:
        """Query AWS in a thread, since botocore blocks. See L{IAddressProvider}."""
        if not settings.get("tag_key"):
            raise ValueError("tag_key is missing")
        endpoint = settings.get("endpoint", "")
        if endpoint and not endpoint.lower().startswith(("http://", "https://")):
            raise ValueError(f"endpoint {without_password(endpoint)} must begin with https:// or http://")
        service = _read_choice(settings, "service", ("ec2", "ecs"))
        address_type = _read_choice(settings, "addr_type", _ADDRESS_TYPES if service == "ec2" else _ADDRESS_TYPES[:1])
        return in_thread(network, settings, lambda: _find_addresses(service, address_type, settings))


def _read_choice(settings: Mapping[str, str], key: str, choices: Sequence[str]) -> str:
    """Return a setting's value. As in Consul, the first choice replaces a missing or unknown value."""
    value = settings.get(key) or choices[0]
    if value in choices:
        return value
    _log.warn(
        "discover-aws: {key}={value} is not supported, so {default} is used: supported={choices}",
        key=key,
        value=value,
        default=choices[0],
        choices=",".join(choices),
    )
    return choices[0]


def _find_addresses(service: str, address_type: str, settings: Mapping[str, str]) -> list[str]:
    try:
        session = AwsSession([settings.get("secret_access_key", ""), settings.get("session_token", "")])
    except ImportError:
        raise ValueError("the library botocore is missing: pip install botocore") from None
    try:
        session.trust_system()
        with closing(_client(session.library, service, settings)) as client:
            if service == "ecs":
                return list(_task_addresses(client, settings))
            return list(_instance_addresses(client, address_type, settings))
    except Exception as error:  # any error of the library may quote a credential
        raise ValueError(session.describe(error)) from None
    finally:
        session.close()


def _client(session: Session, service: str, settings: Mapping[str, str]) -> BaseClient:
    """Return botocore's client. Nothing is sent yet, unless the credentials need a request."""
    from botocore.config import Config

    region = settings.get("region") or os.environ.get("AWS_REGION") or session.get_config_variable("region")
    has_role = _uses_instance_role(settings)
    if not region and has_role:
        region = _own_region(session)
    if not region:
        raise ValueError(
            "region is missing: set region=..., AWS_REGION, or region in ~/.aws/config"
            + ("; the instance's metadata has none" if has_role else ", or instance_role=true for that of this machine")
        )
    if not has_role:
        sources = session.get_component("credential_provider")
        for source in _METADATA_SOURCES:
            sources.remove(source)
    if not settings.get("access_key_id") and session.get_credentials() is None:
        raise ValueError(
            "no credentials: instance_role=true is set, but this instance or task has no role"
            if has_role
            else "no credentials: set access_key_id and secret_access_key, AWS's variables or files, "
            "or instance_role=true for the role of this machine"
        )
    config = Config(
        connect_timeout=_CONNECT_SECONDS,
        read_timeout=_READ_SECONDS,
        retries={"total_max_attempts": _ATTEMPTS, "mode": "standard"},
        defaults_mode="legacy",  # the mode "auto" asks a metadata address for the region
    )
    return session.create_client(
        service,
        region_name=region,
        endpoint_url=settings.get("endpoint") or None,
        aws_access_key_id=settings.get("access_key_id") or None,
        aws_secret_access_key=settings.get("secret_access_key") or None,
        aws_session_token=settings.get("session_token") or None,
        config=config,
    )


def _own_region(session: Session) -> str:
    """Return the region of this ECS task or EC2 instance from its metadata; empty if that has none."""
    from botocore.awsrequest import AWSRequest
    from botocore.httpsession import URLLib3Session
    from botocore.utils import IMDSRegionProvider

    container = os.environ.get("ECS_CONTAINER_METADATA_URI_V4")
    if not container:
        region = _REGION.match(IMDSRegionProvider(session).provide() or "")
        return region[0] if region else ""
    with closing(URLLib3Session(timeout=_CONNECT_SECONDS)) as http:
        body = http.send(AWSRequest("GET", f"{container}/task").prepare()).content
    try:
        return str(json.loads(body)["TaskARN"].split(":")[3])
    except AttributeError, LookupError, TypeError, ValueError:
        raise ValueError("region is missing, and the task's metadata has no valid TaskARN") from None


def _uses_instance_role(settings: Mapping[str, str]) -> bool:
    text = settings.get("instance_role", "false")
    try:
        return parse_bool(text)
    except ValueError:
        raise ValueError(f"instance_role must be true or false, not {text}") from None


def _instance_addresses(client: BaseClient, address_type: str, settings: Mapping[str, str]) -> Iterator[str]:
    """Yield the addresses of the running EC2 instances that have the configured tag."""
    filters = [
        {"Name": f"tag:{settings['tag_key']}", "Values": [settings.get("tag_value", "")]},
        {"Name": "instance-state-name", "Values": ["running"]},
    ]
    for page in client.get_paginator("describe_instances").paginate(Filters=filters):
        for instance in (item for reservation in page["Reservations"] for item in reservation["Instances"]):
            if address_type == "public_v6":
                for interface in instance.get("NetworkInterfaces", ()):
                    yield from (address["Ipv6Address"] for address in interface.get("Ipv6Addresses", ()))
            elif address := instance.get("PublicIpAddress" if address_type == "public_v4" else "PrivateIpAddress"):
                yield address


def _task_addresses(client: BaseClient, settings: Mapping[str, str]) -> Iterator[str]:
    """Yield the private address of each running ECS task that has the configured tag."""
    tag = {"key": settings["tag_key"], "value": settings.get("tag_value", "")}
    family_filter = {"family": settings["ecs_family"]} if settings.get("ecs_family") else {}
    clusters = [settings["ecs_cluster"]] if settings.get("ecs_cluster") else _list_all(client, "list_clusters")
    for cluster in clusters:
        tasks = _list_all(client, "list_tasks", cluster=cluster, desiredStatus="RUNNING", **family_filter)
        for start in range(0, len(tasks), _TASKS_MAX):
            batch = tasks[start : start + _TASKS_MAX]
            for task in client.describe_tasks(cluster=cluster, tasks=batch, include=["TAGS"])["tasks"]:
                if tag in task.get("tags", ()) and task.get("desiredStatus") == "RUNNING":
                    details = (item for entry in task.get("attachments", ()) for item in entry.get("details", ()))
                    addresses = [item.get("value") for item in details if item.get("name") == "privateIPv4Address"]
                    yield from [*filter(None, addresses)][:1]


def _list_all(client: BaseClient, operation: str, **parameters: str) -> list[str]:
    """All names that a list operation returns, of all pages."""
    pages = client.get_paginator(operation).paginate(**parameters)
    return [name for page in pages for name in page["clusterArns" if operation == "list_clusters" else "taskArns"]]
