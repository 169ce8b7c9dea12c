A command that cannot connect says so if it has ignored `HTTP_PROXY` or `HTTPS_PROXY`.
