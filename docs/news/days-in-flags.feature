The flags `-since` of rehearsals and `-unused` accept days, as in `7d`.
