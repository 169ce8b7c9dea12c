"""Routes below C{/v1/agent}, and user events."""
