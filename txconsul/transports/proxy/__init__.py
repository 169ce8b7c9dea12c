"""The transport C{proxy}: outgoing connections through an HTTP or SOCKS5 proxy."""
