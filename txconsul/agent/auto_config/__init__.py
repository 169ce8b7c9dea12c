"""
C{auto_config}: a client agent shows a JWT, and gets its settings, its ACL token and its certificate from the servers.

Only agents that use it load this package.

Source: C{auto_config} in Consul's "Agent configuration file reference"; docs/internals/wire/rpc.md, section 9.
"""
