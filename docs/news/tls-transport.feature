The transport `tls` carries gossip over mutual TLS with the agents' certificates, without UDP and without a shared key.
