"""HCL 1, the language of configuration files and ACL rules."""
