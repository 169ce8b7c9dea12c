`intention check` decides about one HTTP request with `-path`, `-method` and `-header`, and names the deciding permission.
