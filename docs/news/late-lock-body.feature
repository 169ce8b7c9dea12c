The Python client logs a warning if the body of a lock, semaphore or election still runs five seconds after the loss.
