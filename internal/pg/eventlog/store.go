package eventlog

// These expressions describe the log as a whole.
const (
	// EpochSQL is the epoch of the log's positions, as text.
	EpochSQL = `(SELECT epoch::text FROM {schema}.store WHERE singleton)`
	// PartitionsSQL is the number of hash partitions.
	PartitionsSQL = `(SELECT partitions FROM {schema}.store WHERE singleton)`
)
