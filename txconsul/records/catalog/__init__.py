"""Records of nodes, services, coordinates and prepared queries."""
