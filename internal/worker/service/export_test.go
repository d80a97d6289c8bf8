package service

// ProbeSQL is the statement of [Pool.ConfirmOutage].
const ProbeSQL = probeSQL
