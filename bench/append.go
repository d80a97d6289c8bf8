package main

import (
	"bytes"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

const (
	eventsPerAppend = 3
	appendsPerName  = 20 // a new stream after this many appends
)

// payload is the data of every event: 300 bytes that compress poorly.
var payload = bytes.Repeat([]byte("0123456789abcdefghijklmnopqrst"), 10)

var sample = eventstore.Metadata{
	Tenant: "tenant-1", CorrelationID: "0192f0c1-7b1a-7c3e-8f00-000000000001", CausationID: "0192f0c1-7b1a-7c3e-8f00-000000000002", Actor: "clerk-17",
}

var benchRun atomic.Int64

// appendFor appends from several callers for a duration, and returns appends per second.
func appendFor(ctx context.Context, store eventstore.Appender, callers int, d time.Duration) (float64, error) {
	ctx = eventstore.WithMetadata(ctx, sample)
	run := benchRun.Add(1)
	return callsPerSecond(ctx, callers, d, func(ctx context.Context, c, i int) error {
		stream := eventstore.NewStreamID("account", fmt.Sprintf("%d-%d-%d", run, c, i/appendsPerName))
		events := make([]eventstore.EventData, eventsPerAppend)
		for k := range events {
			events[k] = eventstore.EventData{Type: "account.deposited", ContentType: eventstore.Msgpack.ContentType(), Data: payload}
		}
		expected := eventstore.Exactly(eventstore.Version(i % appendsPerName * eventsPerAppend))
		_, err := store.Append(ctx, eventstore.To(stream, expected, events...))
		return err
	})
}
