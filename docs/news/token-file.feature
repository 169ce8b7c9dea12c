The Python client reads its token's file again when the agent refuses the token.
