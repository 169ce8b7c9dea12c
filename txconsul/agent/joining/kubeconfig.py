"""
Find the API server of Kubernetes and the credentials for it, by the rules of kubectl. All functions block.

The library kubernetes has other rules for paths, token files and merged files, and its errors quote credentials. So it
gets only the result: one cluster and one user.

Source: Kubernetes's documentation of kubeconfig files, of credential plugins, and of access to the API from a pod.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
from base64 import b64encode
from collections.abc import Iterator
from typing import Any, NamedTuple

from txconsul.basics.credentials import hide_credentials
from txconsul.errors import mask_secrets
from txconsul.language.host_port import join_address
from txconsul.language.text_file_decoding import BadText, decode_text
from txconsul.system.authorities import system_authorities
from txconsul.system.paths import exists
from txconsul.system.private_files import unnamed_file
from txconsul.system.process.child_processes import CannotStartProgram, signal_group, start_program

#: Where a pod has the files of its service account.
SERVICE_ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"
#: The time for a credential plugin.
PLUGIN_SECONDS = 25.0
#: So much of a plugin's output is read, and so much of its error output is shown.
_OUTPUT_BYTES_MAX, _ERROR_CHARACTERS_MAX = 1 << 20, 1000
#: The keys of a cluster or a user whose values are paths.
_PATHS = ("certificate-authority", "client-certificate", "client-key", "tokenFile")
#: The keys of a user and of its C{auth-provider} whose values are credentials.
_CREDENTIALS = ("token", "password", "client-key-data", "id-token", "access-token", "refresh-token", "client-secret")
_PLUGIN_EXTENSION = "client.authentication.k8s.io/exec"

Section = dict[str, Any]


class ClusterAccess(NamedTuple):
    """A cluster and a user, with the keys of a kubeconfig. Paths are absolute, and the token is ready to be sent."""

    cluster: Section
    user: Section

    def credentials(self) -> list[str]:
        """Return what no error may show."""
        sections = (self.user, _section(_section(self.user, "auth-provider"), "config"))
        return [str(section[key]) for section in sections for key in _CREDENTIALS if key in section]

    def as_kubeconfig(self) -> Section:
        """Return a kubeconfig with only this cluster and user."""
        return {
            "current-context": "current",
            "contexts": [{"name": "current", "context": {"cluster": "current", "user": "current"}}],
            "clusters": [{"name": "current", "cluster": self.cluster}],
            "users": [{"name": "current", "user": self.user}],
        }


def find_access(path: str) -> ClusterAccess:
    """
    Return the cluster and the user of a kubeconfig. Without a path, the usual files are tried, and then the pod's own.

    @raise ValueError: there are none. The text has no credential.
    """
    paths = path or os.environ.get("KUBECONFIG") or os.path.join("~", ".kube", "config")
    try:
        access = _current_context(paths)
    except ValueError as error:
        problem = f"error loading kubeconfig {paths}: {error}"
        if path:
            raise ValueError(problem) from None
        try:
            return _with_credentials(_of_own_pod())
        except ValueError as other:
            raise ValueError(f"{problem}; error loading in-cluster config: {other}") from None
    try:
        return _with_credentials(access)
    except ValueError as error:
        raise ValueError(f"error loading kubeconfig {paths}: {error}") from None


def _of_own_pod() -> ClusterAccess:
    host, port = os.environ.get("KUBERNETES_SERVICE_HOST"), os.environ.get("KUBERNETES_SERVICE_PORT", "")
    if not host or not port.isdigit():
        raise ValueError("KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT are not set")
    cluster = {
        "server": f"https://{join_address(host, int(port))}",
        "certificate-authority": f"{SERVICE_ACCOUNT}/ca.crt",
    }
    return ClusterAccess(cluster, {"tokenFile": f"{SERVICE_ACCOUNT}/token"})


# ---- files ----


def _current_context(paths: str) -> ClusterAccess:
    """Return the cluster and the user of the current context. Of several files, the first one with a value wins."""
    try:
        existing = [path for path in map(os.path.expanduser, paths.split(os.pathsep)) if exists(path)]
    except OSError as error:
        raise ValueError(f"{error.filename}: {error.strerror}") from None
    if not existing:
        raise ValueError("there is no such file")
    files = {os.path.abspath(path): _read_document(path) for path in existing}
    name = next((file["current-context"] for file in files.values() if file.get("current-context")), None)
    if not isinstance(name, str | int):
        raise ValueError("current-context is not set")
    context = next(_sections_named(files, "context", name), None)
    if context is None:
        raise ValueError(f"there is no context {name}")
    cluster = next(_sections_named(files, "cluster", context.get("cluster")), {})
    if not isinstance(cluster.get("server"), str):
        raise ValueError(f"the context {name} has no cluster with a server")
    return ClusterAccess(cluster, next(_sections_named(files, "user", context.get("user")), {}))


def _sections_named(files: dict[str, Section], kind: str, name: object) -> Iterator[Section]:
    """Yield the contexts, clusters or users with a name. Their paths are relative to the file that has them."""
    for path, file in files.items():
        directory = os.path.dirname(path)
        for entry in _entries(file, f"{kind}s"):
            if entry.get("name") == name:
                section = _section(entry, kind)
                section |= {key: os.path.join(directory, str(section[key])) for key in _PATHS if key in section}
                plugin = _section(section, "exec")
                if os.sep in str(plugin.get("command")):  # a plain name is searched on the PATH
                    section["exec"] = plugin | {"command": os.path.join(directory, str(plugin["command"]))}
                yield section


def _section(parent: Section, key: str) -> Section:
    """Return a copy of a mapping within another, without empty values; an empty one if there is none."""
    section = parent.get(key)
    if not isinstance(section, dict):
        return {}
    return {name: value for name, value in section.items() if value not in (None, "")}


def _entries(parent: Section, key: str) -> list[Section]:
    """Return the mappings of a list within a mapping."""
    entries = parent.get(key)
    return [entry for entry in entries if isinstance(entry, dict)] if isinstance(entries, list) else []


def _read_document(path: str) -> Section:
    """Read a file of YAML or JSON. An error has only the line, since the parser's own text may quote a credential."""
    import yaml

    text = _read_text(path)
    try:
        document = json.loads(text)  # it may be indented with tabs, which the parser of YAML refuses
    except ValueError:
        try:
            document = yaml.safe_load(text) or {}
        except (yaml.YAMLError, ValueError) as error:
            mark = getattr(error, "problem_mark", None)
            raise ValueError(f"{path} is not valid YAML" + (f" in line {mark.line + 1}" if mark else "")) from None
    if not isinstance(document, dict):
        raise ValueError(f"{path} is not a kubeconfig")
    return document


def _read_text(path: str) -> str:
    try:
        with open(path, "rb") as file:
            return decode_text(file.read(), path)
    except OSError as error:
        raise ValueError(f"{mask_secrets(path)}: {error.strerror}") from None
    except BadText as error:  # its text quotes the file
        raise ValueError(f"{path} is not valid UTF-8 in line {error.line}") from None


# ---- credentials ----


def _with_credentials(access: ClusterAccess) -> ClusterAccess:
    """Return C{access} with the user's token file or plugin replaced by the credentials that it provides."""
    user = dict(access.user)
    token_path, plugin = user.pop("tokenFile", ""), _section(user, "exec")
    user.pop("exec", None)
    if token_path:
        try:
            user["token"] = _read_token(token_path)
        except ValueError:
            if "token" not in user:
                raise
    if plugin and "token" not in user:
        user |= _run_plugin(plugin, access.cluster)
    if "token" in user:
        user["token"] = token = str(user["token"]).strip()
        if not token.isascii() or not token.isprintable():
            raise ValueError("the token has several lines, or a character that a header cannot have")
    provider = _section(user, "auth-provider")
    settings = _section(provider, "config")
    has_authority = settings.keys() & {"idp-certificate-authority", "idp-certificate-authority-data"}
    if provider.get("name") == "oidc" and not has_authority:  # the library would accept any certificate
        settings["idp-certificate-authority-data"] = b64encode(system_authorities() or b"\n").decode()
        user["auth-provider"] = provider | {"config": settings}
    return ClusterAccess(access.cluster, user)


def _read_token(path: str) -> str:
    token = _read_text(path).strip()
    if not token:
        raise ValueError(f"{path} is empty")
    return token


def _run_plugin(plugin: Section, cluster: Section) -> Section:
    """Run a credential plugin, and return its token or certificate with the keys of a user."""
    command, arguments = str(plugin.get("command", "")), plugin.get("args", [])
    if not command or not isinstance(arguments, list):
        raise ValueError("exec needs a command, and its args must be a list")
    specification: Section = {"interactive": False}
    if plugin.get("provideClusterInfo"):
        specification["cluster"] = _cluster_for_plugin(cluster)
    request = {"apiVersion": plugin.get("apiVersion"), "kind": "ExecCredential", "spec": specification}
    variables = {str(entry.get("name")): str(entry.get("value", "")) for entry in _entries(plugin, "env")}
    environment = {**os.environ, **variables, "KUBERNETES_EXEC_INFO": json.dumps(request, default=str)}
    code, output, errors = _run([command, *map(str, arguments)], environment)
    if code:
        shown = mask_secrets(hide_credentials(errors, variables.values()))[:_ERROR_CHARACTERS_MAX]
        raise ValueError(f"the plugin {command} failed with exit code {code}: {shown}")
    try:
        status = _section(json.loads(output), "status")
    except AttributeError, ValueError:
        status = {}
    user = {"token": status["token"]} if "token" in status else {}
    for key, name in (("client-certificate-data", "clientCertificateData"), ("client-key-data", "clientKeyData")):
        if name in status:
            user[key] = b64encode(str(status[name]).encode()).decode()
    if not user:
        raise ValueError(f"the plugin {command} printed no ExecCredential with a token or a certificate")
    return user


def _cluster_for_plugin(cluster: Section) -> Section:
    """Return what a plugin is told about the cluster."""
    told = {key: value for key, value in cluster.items() if key not in ("certificate-authority", "extensions")}
    if "certificate-authority" in cluster:
        told["certificate-authority-data"] = b64encode(_read_text(cluster["certificate-authority"]).encode()).decode()
    for entry in _entries(cluster, "extensions"):
        if entry.get("name") == _PLUGIN_EXTENSION:
            told["config"] = entry.get("extension")
    return told


def _run(arguments: list[str], environment: dict[str, str]) -> tuple[int, bytes, str]:
    """Run a plugin within its time, and return its exit code, its output and its error output."""
    with unnamed_file() as output, unnamed_file() as errors:
        try:
            process = start_program(arguments, environment, stdout=output, stderr=errors)
        except CannotStartProgram as error:
            raise ValueError(f"cannot start the plugin: {error}") from None
        try:
            code = process.wait(PLUGIN_SECONDS)
        except subprocess.TimeoutExpired:
            signal_group(process, signal.SIGKILL)
            process.wait()
            raise ValueError(f"the plugin {arguments[0]} did not end within {PLUGIN_SECONDS:g} s") from None
        output.seek(0)
        errors.seek(0)
        return code, output.read(_OUTPUT_BYTES_MAX), errors.read(_OUTPUT_BYTES_MAX).decode("utf-8", "replace").strip()
