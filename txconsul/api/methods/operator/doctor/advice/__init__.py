"""The advice that depends on the kind of cluster."""
