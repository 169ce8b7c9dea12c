The web UI warns before a change takes the right to manage access away from your own token.
