package dispatch

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// The leases and claims last an hour, so only the timeline can end the work, and nothing reads the command again.
func TestNewTimelineEndsTheCommandsInMemory(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, c := range map[string]struct {
		claimed bool
		result  error
	}{
		"retry":          {false, eventstore.ErrUnavailable},
		"claimed retry":  {true, eventstore.ErrUnavailable},
		"claimed result": {true, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			var calls atomic.Int64
			promoted, promote := context.WithCancel(t.Context())
			defer promote()
			f.onAnything(func(context.Context, anything) (bus.Reply, error) {
				if calls.Add(1) > 1 {
					return bus.Reply{}, nil
				}
				<-promoted.Done()
				return bus.Reply{}, c.result
			})
			d := f.dispatcher(nil, Config{Lease: time.Hour})
			f.start(d)
			f.send(anything{"a"})
			livetest.Eventually(t, "the command runs", func() bool {
				return calls.Load() > 0 && (!c.claimed || queryValue[bool](f, "SELECT EXISTS (SELECT FROM daybook.queued_commands)"))
			})
			f.exec(`DO $$ BEGIN
				DELETE FROM daybook.outbox;
				UPDATE daybook.store SET skipped = '{"[1,1000]"}';
				CREATE OR REPLACE FUNCTION daybook.server_timeline() RETURNS bigint LANGUAGE sql AS 'SELECT 1000::bigint'; END $$`)
			promote()
			s := d.scheduler.Load()
			livetest.Eventually(t, "the command has left the memory", func() bool {
				s.mu.Lock()
				defer s.mu.Unlock()
				return len(s.entries) == 0
			})
			if results := queryValue[int](f, "SELECT count(finished_at) FROM daybook.operations"); calls.Load() != 1 || results != 0 {
				t.Errorf("got %d calls and %d results, want 1 call and no result", calls.Load(), results)
			}
		})
	}
}
