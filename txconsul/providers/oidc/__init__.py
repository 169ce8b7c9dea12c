"""
The auth method C{oidc}: a login in a browser, at an OpenID provider.

A login uses these requests, which need no token:

  - C{GET /v1/internal/ui/oidc-auth-methods} returns C{Name}, C{DisplayName} and C{TokenLocality} of each method.
  - C{POST /v1/acl/oidc/auth-url} takes C{AuthMethod}, C{RedirectURI}, and optionally C{ClientNonce} and C{Meta} of
    up to 1,024 bytes. It returns C{AuthURL}.
  - C{POST /v1/acl/oidc/callback} takes C{AuthMethod}, C{State}, C{Code} and the same C{ClientNonce}. It returns the
    token, with C{IDPLogoutURL}.

A state is valid for ten minutes, until it has given one token, or until the auth method changes. The leader may change
between the two requests. If it changes during the callback, the user must log in again.
"""
