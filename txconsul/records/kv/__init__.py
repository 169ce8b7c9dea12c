"""Records of keys and sessions."""
