#!/bin/sh
# The image's entry point. It runs txconsul with the given arguments.
# HashiCorp's Helm chart calls it by this path, with "consul" as the first argument.
set -e

case "$1" in consul | txconsul) shift ;; esac

# Consul's image makes settings of these variables. An agent that ignored them could run without its ACLs.
if [ "$1" = agent ] && [ -n "$CONSUL_LOCAL_CONFIG$CONSUL_BIND_INTERFACE$CONSUL_CLIENT_INTERFACE" ]; then
    echo "This image does not read CONSUL_LOCAL_CONFIG, CONSUL_BIND_INTERFACE or CONSUL_CLIENT_INTERFACE." >&2
    echo "Use the flags -hcl, -bind and -client instead, such as -bind='{{ GetInterfaceIP \"eth0\" }}'." >&2
    exit 1
fi

# The first process of a container must reap what health checks leave behind. The agent does not; tini does.
exec tini -s -- txconsul "$@"
