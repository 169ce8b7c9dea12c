"""Takes a secured cluster of two datacenters through two years."""
