DNS queries cost a fraction of the CPU time, also for many different names, with cookies or random letter case, and each response with addresses is a new random choice.
