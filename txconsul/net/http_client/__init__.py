"""
HTTP as a client: for checks, watches and auth methods, the command line and the Python client.

The last two load no Twisted, so only C{client}, C{http1}, C{http2} and C{tunnels} may import it.
"""

#: The header C{User-Agent} of outgoing requests. Health checks have Consul's.
USER_AGENT = "txconsul"
