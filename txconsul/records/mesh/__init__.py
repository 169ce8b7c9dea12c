"""Records of the service mesh, except for config entries."""
