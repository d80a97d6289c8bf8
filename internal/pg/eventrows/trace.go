package eventrows

// SQL expressions for a row of events or outbox. The optional correlation indexes store them, so they must not change.
const (
	// TraceID is the correlation ID. A row without one starts a trace under its own ID.
	TraceID = `coalesce(nullif(correlation_id, ''), id::text)`
	// TraceHash has a fixed size, so no ID is too long for the index.
	TraceHash = `hashtextextended(` + TraceID + `, 0)`
)
