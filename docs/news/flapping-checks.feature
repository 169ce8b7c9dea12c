`GET /v1/txconsul/health/changes` has the last changes of each check, and the doctor names a flapping check also while it passes.
