Messages name a missing token or permission behind an empty result, a second server with `-secure`, a client agent without servers, and plain HTTP at the HTTPS port.
