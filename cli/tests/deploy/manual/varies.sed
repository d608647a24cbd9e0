# What may differ between a page and a run. compare.sh applies this to both.

# A busy machine makes members slow, and the shell reports a killed job whenever it notices.
/^Member .* is degraded: .*(is slow|too little CPU time|lags behind)/d
/: line [0-9]+: +[0-9]+ (Killed|Terminated) /d

# Times and durations.
s/[0-9-]{10}T[0-9:.]+Z/#/g
s/^notAfter=.* GMT$/notAfter=#/
s/took = [0-9m.]+(µ|m)?s$/took = #/

# Ids and versions.
s/\b[0-9a-f]{10,20}\b/#/g
s/\b3\.[0-9]+\.[0-9]+\b/#/g

# Sizes.
s/\b[0-9.]+( [kMG]?B\b|[KMG]\b|%)/#/g
s/\b[0-9]+ (byte|object|checkpoint|restored state)s?\b/# \1s/g

# Counters, which elections and repeated writes advance: revisions, metrics, and the numbers in a table.
s/(revision[ =]|compacted to |--physical )[0-9]+( or later)?/\1#/g
s/^(keel_[^ ]+) [0-9]+$/\1 #/
s/(  |│ |, )[0-9]+\b/\1#/g

# The layout, since a column is as wide as its values.
/^(┌|├|└|$)/d
s/[[:blank:]]+/ /g

# Which member leads, and whether a sick one has begun to redirect its clients.
s/\btrue((,| │) false(,| │) #)/false\1/
s/# leader /# follower /
s/ is unavailable: / is degraded: /
