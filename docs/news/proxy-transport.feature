The transport `proxy` connects agents and datacenters through an HTTP CONNECT or SOCKS5 proxy, with TLS from end to end.
