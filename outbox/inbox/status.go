package inbox

import "time"

// Stats are the message counts of this process since its start.
type Stats struct {
	// Received counts all deliveries, including markers and head messages.
	Received int64
	// Repeated counts duplicates, and outdated versions in mode [Latest].
	Repeated int64
	// Refused counts unreadable messages, and those of an earlier epoch or a deleted tenant.
	Refused int64
	// Stored counts the early messages that were written to the database.
	Stored int64
}

// Lag describes how far an inbox is behind. It covers only received messages, because the inbox cannot query the
// publishing store.
type Lag struct {
	// Delay is the time between the recording of the last batch's last message and its commit in the inbox. It depends
	// on the clocks of two machines.
	Delay time.Duration
	// At is when Delay was measured, or zero before the first batch.
	At time.Time
	// Subscribed reports whether this process holds the lease and has a subscription at the broker.
	Subscribed bool
	// Gaps are the gaps that have lasted for Config.GapAfter, at most one per partition.
	Gaps []Gap
}
