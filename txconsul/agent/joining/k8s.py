"""
Find other agents among the pods of Kubernetes, by labels: C{provider=k8s}.

Source: the documentation of Consul's cloud auto-join, and of go-discover.
"""

from __future__ import annotations

import json
import ssl
import time
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

from twisted.plugin import IPlugin
from zope.interface import implementer

from txconsul.agent.joining.kubeconfig import ClusterAccess, find_access
from txconsul.agent.joining.provider_plugins import in_thread
from txconsul.basics.credentials import hide_credentials
from txconsul.errors import error_text
from txconsul.interfaces import IAddressProvider, INetwork
from txconsul.language.go.strconv import parse_bool
from txconsul.language.host_port import join_address
from txconsul.net.http_client.retry_after import pause_before_repeat
from txconsul.system.authorities import trust_system

if TYPE_CHECKING:
    from kubernetes.client import ApiClient, ApiException, Configuration
    from twisted.internet.defer import Deferred

#: Timeouts to connect and to read, in seconds.
_TIMEOUTS = (5, 20)
#: For so many seconds, a request that a busy API server refuses is repeated.
_REPEAT_SECONDS = 30.0
#: The annotation of a pod with the name or number of the port to join.
_PORT_ANNOTATION = "consul.hashicorp.com/auto-join-port"


@implementer(IPlugin, IAddressProvider)
class KubernetesProvider:
    """C{provider=k8s}, with go-discover's keys."""

    name = "k8s"

    def addresses(self, settings: Mapping[str, str], network: INetwork) -> Deferred[list[str]]:
        """Query Kubernetes in a thread, since the library blocks. See L{IAddressProvider}."""
        text = settings.get("host_network", "false")
        try:
            host_network = parse_bool(text)
        except ValueError:
            raise ValueError(f"host_network must be true or false, not {text}") from None
        return in_thread(network, settings, lambda: addresses_of(_list_pods(settings), host_network))


def _list_pods(settings: Mapping[str, str]) -> list[dict[str, object]]:
    """Ask the API server for the pods that match the selectors."""
    try:
        from kubernetes import client
    except ImportError:
        raise ValueError("the library kubernetes is missing: pip install kubernetes") from None
    access = find_access(settings.get("kubeconfig", ""))
    configuration = client.Configuration()
    configuration.retries = False
    try:
        _configure(configuration, access)
        with client.ApiClient(configuration) as connection:
            connection.rest_client.pool_manager.connection_pool_kw["ssl_context"] = _tls_context(configuration)
            pods: list[dict[str, object]] = json.loads(_request_pods(connection, settings)).get("items") or []
            return pods
    except Exception as error:  # any error of the library may quote a credential
        reason = _reason(error) if isinstance(error, client.ApiException) else error_text(error)
        sent = [header.partition(" ")[2] for header in configuration.api_key.values()]
        raise ValueError(f"error listing pods: {hide_credentials(reason, access.credentials() + sent)}") from None


def _request_pods(connection: ApiClient, settings: Mapping[str, str]) -> bytes:
    """Return the body of the list of pods. The request is repeated when a busy API server asks for that."""
    from kubernetes import client

    deadline, repeats = time.monotonic() + _REPEAT_SECONDS, 0
    while True:
        try:
            response: Any = client.CoreV1Api(connection).list_namespaced_pod(
                settings.get("namespace") or "default",
                label_selector=settings.get("label_selector", ""),
                field_selector=settings.get("field_selector", ""),
                _preload_content=False,
                _request_timeout=_TIMEOUTS,
            )
            return bytes(response.data)
        except client.ApiException as error:
            headers = {name.lower(): value for name, value in (error.headers or {}).items()}
            seconds_left = deadline - time.monotonic()
            pause = pause_before_repeat(error.status or 0, headers.get("retry-after", ""), repeats, seconds_left)
            if pause is None:
                raise
        time.sleep(pause)
        repeats += 1


def _tls_context(configuration: Configuration) -> ssl.SSLContext:
    """
    Return the library's usual TLS context, without its strict checks. These refuse certificates without a key
    identifier, which many clusters have and kubectl accepts. The library adds its files.
    """
    from urllib3.util.ssl_ import create_urllib3_context

    context = create_urllib3_context(cert_reqs=ssl.CERT_REQUIRED if configuration.verify_ssl else ssl.CERT_NONE)
    context.verify_flags = context.verify_flags & ~ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
    if not configuration.ssl_ca_cert:
        trust_system(context)
    return context


def _reason(error: ApiException) -> str:
    """Return the API server's explanation, which names a missing permission, or the status if there is none."""
    try:
        return str(json.loads(error.body or "")["message"])
    except LookupError, TypeError, ValueError:  # not from the API server
        return f"{error.status or ''} {error.reason}"


def _configure(configuration: Configuration, access: ClusterAccess) -> None:
    """Give the library the server and the credentials."""
    from kubernetes.config.kube_config import KubeConfigLoader

    KubeConfigLoader(access.as_kubeconfig(), get_google_credentials=_no_google_credentials).load_and_set(configuration)


def _no_google_credentials() -> None:
    """Replace a function of the library that may ask a metadata address."""
    raise ValueError("the auth-provider gcp of the kubeconfig is not supported: use gke-gcloud-auth-plugin")


def addresses_of(pods: Iterable[Mapping[str, Any]], host_network: bool) -> list[str]:
    """
    Return the addresses of the pods that run and are ready.

    @param pods: as in the API's JSON.
    @param host_network: return the addresses and ports of the pods' hosts.
    """
    addresses = []
    for pod in pods:
        status = pod.get("status") or {}
        address = status.get("hostIP" if host_network else "podIP")
        ready = all(
            item.get("status") == "True" for item in status.get("conditions") or () if item.get("type") == "Ready"
        )
        if status.get("phase") != "Running" or not ready or not address:
            continue
        port_name = (pod["metadata"].get("annotations") or {}).get(_PORT_ANNOTATION)
        if port_name:
            port = _find_port(pod, port_name, host_network)
            if port is None:
                continue
            address = join_address(address, port)
        addresses.append(address)
    return addresses


def _find_port(pod: Mapping[str, Any], port_name: str, host_network: bool) -> int | None:
    """The port with this name or number; None if there is none."""
    for container in pod["spec"].get("containers") or ():
        for port in container.get("ports") or ():
            number: int | None = port.get("hostPort" if host_network else "containerPort")
            if port.get("name") == port_name and number:
                return number
    return int(port_name) if port_name.isascii() and port_name.isdigit() and 0 < int(port_name) < 65536 else None
