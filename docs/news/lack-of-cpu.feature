The doctor reports an agent that lacks CPU time, instead of blaming its disk or links.
