`connect uvicorn` serves chosen paths to probes and Prometheus with `-expose-port` and `-expose`, and `-check` adds an HTTP check of the application.
