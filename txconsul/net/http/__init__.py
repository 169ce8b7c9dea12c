"""An HTTP client for checks, watches and auth methods."""
