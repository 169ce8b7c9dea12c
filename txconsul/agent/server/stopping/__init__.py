"""How a server stops or leaves, so that the other agents hardly notice."""
