"""Routes for the catalog, health, coordinates and prepared queries."""
