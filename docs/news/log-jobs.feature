The job `log` reports a destination of the log that fails or hangs, and each audit sink has its own job `audit_log` with its name as `subject`.
