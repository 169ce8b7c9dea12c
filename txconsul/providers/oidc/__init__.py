"""The auth method C{oidc}: a login in a browser, at an OpenID provider."""
