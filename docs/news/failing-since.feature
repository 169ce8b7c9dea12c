The web UI and `GET /v1/txconsul/health/failing` show since when a check has been failing, how many instances of a service fail, and what is in maintenance.
