"""Records of tokens, policies, roles and auth methods."""
