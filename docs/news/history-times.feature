`history -since` and `kv restore -at` accept days, as in `7d`, and dates, as in `2027-01-08`.
