package dispatch

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestShutdownWaitsForLateReportsWhileTheyAdvance(t *testing.T) {
	t.Parallel()
	d := newFixture(t).dispatcher(nil, Config{})
	synctest.Test(t, func(t *testing.T) {
		d.reporting.Store(10)
		go func() {
			for range 9 {
				time.Sleep(releaseTimeout / 2)
				d.reporting.Add(-1)
			}
		}()
		began := time.Now()
		d.finishLateReports(t.Context())
		if left, took := d.reporting.Load(), time.Since(began); left != 1 || took > 6*releaseTimeout {
			t.Errorf("the shutdown left %d reports after %v, want only the one that hangs", left, took)
		}
	})
}

func TestCommandOfATypeWithPlacesStaysInMemoryForLonger(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	f.onAnything(func(ctx context.Context, c anything) (bus.Reply, error) {
		if c == (anything{"hangs"}) {
			<-ctx.Done()
		}
		time.Sleep(200 * time.Millisecond) // the party's latency
		return bus.Reply{}, nil
	})
	d := f.dispatcher(nil, Config{})
	f.start(d)
	for done, places := 0, 0; places == 0; { // a busy machine can slow the calls, which costs the places
		if done += 200; done > 4000 {
			t.Fatal("the type earns no places")
		}
		f.sendAll(200, func(n int) any { return anything{strconv.Itoa(n)} })
		f.awaitDone(done)
		s := d.scheduler.Load()
		s.mu.Lock()
		places = s.board.Places()
		s.mu.Unlock()
	}
	sent := time.Now()
	id := f.send(anything{"hangs"})
	livetest.Until(t, f.pool, "the command has a row", "SELECT count(*) = 1 FROM daybook.queued_commands WHERE id = $1", id)
	if took := time.Since(sent); took < patience {
		t.Errorf("a running command got its row after %v, want at least %v", took, patience)
	}
}
