An agent no longer adds the root from `ca_file` to its TLS handshakes if that root has issued its certificate directly.
