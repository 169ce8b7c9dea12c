Transports can use the agent's certificate, and its check of peers, with other TLS libraries.
