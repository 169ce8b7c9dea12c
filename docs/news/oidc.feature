People can log in at an OpenID provider with the auth method `oidc`, in the web UI and with `txconsul login -type=oidc`, and log out there too.
