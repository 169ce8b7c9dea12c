With `-config-expand`, values in configuration files can come from environment variables and files, as in `"${env:POD_NAME}"` and `"${file:/run/secrets/token}"`.
