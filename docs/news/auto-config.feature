`auto_config` works on servers and client agents, also with Consul's on the other side: a client shows a JWT, and gets its certificate, ACL token, gossip key and settings.
