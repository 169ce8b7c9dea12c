"""Routes for keys and sessions."""
