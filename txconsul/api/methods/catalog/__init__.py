"""Methods for nodes, services, checks, coordinates and prepared queries."""
