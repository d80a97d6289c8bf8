# Changelog: Otherwise pass `bus.CallsOut()`
s/(bus\.TypeOf\[[A-Za-z]+\]\("(payment\.take|payment\.refund|shipping\.dispatch|shipping\.hand-over)")\)/\1, bus.CallsOut())/
