"""Routes below C{/v1/acl}."""
