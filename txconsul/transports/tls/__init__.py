"""The transport C{tls}: gossip over mutual TLS, without UDP. Its format is in docs/internals/wire/gossip.md."""
