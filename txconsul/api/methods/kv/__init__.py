"""Methods for keys and sessions."""
