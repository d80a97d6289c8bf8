package eventlog

import "github.com/daybook-go/daybook/eventstore"

// Timeline is the optional method of outbox.Rows by which relays and subscriptions learn of a failover.
type Timeline interface {
	// TimelineStart returns where the log resumed after its latest failover, or zero. It sends no query.
	TimelineStart() eventstore.Position
}
