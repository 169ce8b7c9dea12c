"""C{txconsul connect uvicorn}: run an ASGI or WSGI application as a service of the mesh."""

from __future__ import annotations

import os
from typing import Any

from txconsul.cli.argument_bytes import require_utf8
from txconsul.cli.arguments import PROGRAM
from txconsul.cli.command_call import Call, Failed, command
from txconsul.cli.http_flags import CLIENT_FLAGS
from txconsul.language.go.flags import INT, LIST, STRING, Flag
from txconsul.system.process.lazy_imports import resolve_lazy_imports

#: The variable for each flag. Workers read these, and so do the application's own clients.
_VARIABLES = {
    "http-addr": "CONSUL_HTTP_ADDR",
    "token": "CONSUL_HTTP_TOKEN",
    "token-file": "CONSUL_HTTP_TOKEN_FILE",
    "ca-file": "CONSUL_CACERT",
    "ca-path": "CONSUL_CAPATH",
    "client-cert": "CONSUL_CLIENT_CERT",
    "client-key": "CONSUL_CLIENT_KEY",
    "tls-server-name": "CONSUL_TLS_SERVER_NAME",
}


@command(
    Flag("service", STRING, "Name of the service. Required."),
    Flag(
        "address", STRING, "`address` at which callers reach it. Default: --host, or the node's if that is a wildcard."
    ),
    Flag("id", STRING, "ID of the instance. Default: the name, the address if there is one, and the port."),
    Flag("tag", LIST, "A tag of the instance. May be repeated."),
    Flag("meta", LIST, "Metadata of the instance, as KEY=VALUE. May be repeated."),
    Flag("expose-port", INT, "A `port` at --host for plain HTTP from outside the mesh. -expose and -check need it."),
    Flag("expose", LIST, "A `path` that anybody may GET at that port, such as /metrics. May be repeated."),
    Flag("check", STRING, "A `path` that is exposed too, and that the agent requests as a health check."),
    *CLIENT_FLAGS,
    arguments=PROGRAM,
)
def run(call: Call) -> int:
    """
    Usage: txconsul connect uvicorn -service NAME [options] -- APP [ARGS]

      Runs an application under uvicorn as a service of the mesh, without a proxy.
      It accepts mutual TLS, and each request must be allowed by the intentions.
      The instance is registered while it runs. The token needs service:write for
      the service. All after "--" is uvicorn's own command line:

          $ txconsul connect uvicorn -service web -- main:app --host 0.0.0.0

      For a WSGI application, such as one of Flask, add --interface wsgi.
    """
    service = call.required_flag("service")
    instance: dict[str, Any] = {name: call.flags[name] for name in ("address", "id", "check")}
    tags, meta, expose = (list(call.flags[name] or ()) for name in ("tag", "meta", "expose"))
    instance.update(tags=tags, expose=expose, expose_port=call.flags["expose-port"])
    require_utf8([service, meta, instance])
    pairs = [text.partition("=") for text in meta]
    if not all(name and equals for name, equals, _ in pairs):
        raise Failed("-meta needs KEY=VALUE")
    if not call.rest:
        raise Failed("Name the application after --, as in: txconsul connect uvicorn -service web -- main:app")
    call.client()  # reports a wrong address of the agent before the server starts
    try:
        from txconsul.client.web.uvicorn import CannotExpose, UnsafeServer, run_command_line
    except ModuleNotFoundError as error:
        raise Failed(str(error)) from None
    if call.flags["token"]:  # a flag counts before the environment
        os.environ.pop(_VARIABLES["token-file"], None)
    os.environ.update({variable: call.flags[flag] for flag, variable in _VARIABLES.items() if call.flags[flag]})
    if call.flags["token-file"] and os.environ.get(_VARIABLES["token"]) != call.settings().token:
        os.environ.pop(_VARIABLES["token"], None)  # workers must not find two tokens
    resolve_lazy_imports()
    try:
        run_command_line(call.rest, service=service, meta={name: value for name, _, value in pairs}, **instance)
    except (UnsafeServer, CannotExpose) as error:
        raise Failed(str(error)) from None
    except SystemExit as end:
        return end.code if isinstance(end.code, int) else int(end.code is not None)
    return 0
