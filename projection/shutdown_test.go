package projection

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"go.uber.org/goleak"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// ignorePgxReader ignores the background reader of a pgx connection, which may be idle in a pool that outlives the
// runner.
var ignorePgxReader = goleak.IgnoreAnyFunction("github.com/jackc/pgx/v5/pgconn/internal/bgreader.(*BGReader).bgRead")

// Under load, Run ends its workers in time, so it returns nil. It leaks no goroutine or connection. The test is not
// parallel, because it counts goroutines.
func TestShutdownUnderLoad(t *testing.T) {
	v, p := counts("ended"), loggingProjection("ended_log")
	w := newFixture(t, v, p)
	// Start the goroutines that live as long as the pool.
	w.append("s", added{1})
	before := goleak.IgnoreCurrent()
	loadCtx, endLoad := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for loadCtx.Err() == nil {
			var events []any
			for range 100 {
				events = append(events, added{1})
			}
			_, err := w.store.Append(loadCtx, eventstore.To(stream("s"), eventstore.AnyVersion, encode(t, events...)...))
			if err != nil && loadCtx.Err() == nil {
				t.Error(err)
			}
		}
	}()
	for range 5 {
		stop := w.start(w.runner(Config{BatchSize: 50}, v, p))
		livetest.Eventually(t, "the projections advance", func() bool { return queryValue[int64](w, "SELECT min(floor) FROM daybook.segments") > 0 })
		stop()
	}
	endLoad()
	<-ended
	if err := goleak.Find(before, ignorePgxReader); err != nil {
		t.Error(err)
	}
}

// A handler that ignores cancellation cannot block Run, keep its lease or commit.
func TestShutdownAbandonsStuckHandler(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	entered, release := make(chan struct{}), make(chan struct{})
	var first atomic.Bool
	p := loggingProjection("deaf", func(context.Context, pgx.Tx, Event[added]) error {
		if first.CompareAndSwap(false, true) {
			close(entered)
			<-release
		}
		return nil
	})
	w := newFixture(t, p)
	token := w.append("s", added{1})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	r := w.runner(Config{Timeout: time.Hour}, p)
	go func() { done <- r.Run(ctx) }()
	<-entered
	cancel()
	select {
	case err := <-done:
		var late *ShutdownError
		if !errors.As(err, &late) || len(late.Consumers) != 1 || !strings.Contains(err.Error(), "deaf") {
			t.Errorf("Run returned %v, want a ShutdownError that names the projection", err)
		}
	case <-time.After(waitTimeout):
		t.Fatal("Run did not return")
	}
	close(release)
	w.start(w.runner(Config{}, p))
	w.wait(token, p)
	if got := loggedValues(w, "deaf"); len(got) != 1 {
		t.Errorf("applied %v, want one event", got)
	}
}

func TestRunTwice(t *testing.T) {
	t.Parallel()
	v := counts("twice")
	w := newFixture(t, v)
	r := w.runner(Config{}, v)
	stop := w.start(r)
	w.wait(w.append("s", added{1}), v)
	if err := r.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "runs already") {
		t.Errorf("a concurrent Run returned %v, want an error", err)
	}
	stop()
	stop = w.start(r) // a runner can run again after Run has returned
	w.wait(w.append("s", added{1}), v)
	stop()
}

// One of two runners applies events. The other stands by and takes over when the first stops.
func TestStandbyTakesOver(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := counts("standing_by")
	w := newFixture(t, v)
	a, b := w.runner(Config{}, v), w.runner(Config{}, v)
	stop := w.start(a)
	w.wait(w.append("s", added{1}), v)
	w.start(b)
	livetest.Eventually(t, "the second runner is on standby", func() bool {
		h := b.Health(t.Context())
		return h.Ready && h.Parts[0].State == "standby"
	})
	if c := w.progressOf(v); len(c.Workers()) == 0 || c.State != "running" {
		t.Errorf("got %+v, want a running projection with an owner", c)
	}
	for range 30 {
		w.wait(w.append("s", added{1}), v)
	}
	if state := b.Health(t.Context()).Parts[0].State; state != "standby" {
		t.Errorf("the second runner is %s, want standby", state)
	}
	stop()
	w.wait(w.append("s", added{1}), v) // the lease was released, so this does not wait 10 s for its expiry
	if got := rowsOf(w, v)["s"].Events; got != 32 {
		t.Errorf("got %d events, want 32", got)
	}
}
