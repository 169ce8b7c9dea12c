An idle agent wakes up half as often, and needs a quarter to a third less CPU time.
