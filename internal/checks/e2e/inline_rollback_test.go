package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

// runRelease runs an App with one view until it is stopped. The stop dates the release's last heartbeat an hour back.
func runRelease(t *testing.T, pool *pgxpool.Pool, view projection.View[string, tab]) (app *daybook.App, stop func()) {
	app = apptest.New(t, pool, func(app *daybook.App) { app.Project(view) })
	livetest.Check(t, app.Migrate(t.Context()))
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- app.Run(ctx) }()
	wait := sync.OnceFunc(func() { cancel(); livetest.Check(t, <-done) })
	t.Cleanup(wait)
	livetest.Until(t, pool, "the release has a heartbeat", "SELECT seen_until > now() FROM daybook.projection_versions WHERE version = $1", view.Version)
	return app, func() {
		wait()
		livetest.Exec(t, pool, `UPDATE daybook.projection_versions SET seen_until = now() - interval '1 hour'; UPDATE daybook.consumers SET since = now() - interval '1 hour'`)
	}
}

// Release 2 writes a renamed event, which release 1 cannot fold. An inline view must behave like an asynchronous one.
func TestRollbackPastARenamedEventIsReported(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const waiting = "waiting for a process with newer code"
	for name, inline := range map[string]bool{"inline": true, "asynchronous": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pool := pgtest.New(t)
			old, next := tabView("tabs", oldTabEvents, tabFold[chargedV1]()), tabView("tabs", newTabEvents, tabFold[charged]())
			old.Inline, next.Inline, next.Version, next.CompatibleWith = inline, inline, 2, 1
			app, stop := runRelease(t, pool, old)
			appendTab(t, app.Store(), "1", encodeTab(t, oldTabEvents, chargedV1{1}))
			livetest.Check(t, apptest.WaitIdle(t, app))
			stop()
			app, stop = runRelease(t, pool, next)
			appendTab(t, app.Store(), "2", encodeTab(t, newTabEvents, charged{2}))
			livetest.Check(t, apptest.WaitIdle(t, app))
			stop()

			app, stop = runRelease(t, pool, old)
			wantReport := func() {
				t.Helper()
				awaitHealth(t, app, true, "degraded", waiting)
				apptest.WantPending(t, app, waiting)
				if !inline { // its missing worker is dated by a lease, which has only just ended
					return
				}
				r, err := overview.Read(t.Context(), pool, "")
				livetest.Check(t, err)
				if severity, summary := r.Headline(); severity != overview.Critical || !strings.Contains(summary, "v1 is waiting for newer code") ||
					!strings.Contains(r.Problems[0].Remedy, "has v2 again") || strings.Contains(fmt.Sprint(r.Problems), "replayed") || r.Consumers[0].Checkpoint != 1 {
					t.Errorf("got %+v and %+v, want the advice to deploy v2 again, and v1 at position 1", r.Problems, r.Consumers[0])
				}
			}
			wantReport()
			written, err := app.Store().Append(t.Context(),
				eventstore.To(eventstore.NewStreamID("tab", "1"), eventstore.AnyVersion, encodeTab(t, oldTabEvents, chargedV1{4})...))
			livetest.Check(t, err)
			wantReport()

			got, err := old.Get(t.Context(), pool, "2")
			livetest.Check(t, err)
			wantTab(t, "a read without a token, from the active version,", got, tabOf(charged{2}))
			short, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
			defer cancel()
			if got, err := old.Get(short, pool, "1", projection.AtLeast(written.Token)); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("a read with a token got %v, %v; want a timeout", got, err)
			}
			stop()

			app, _ = runRelease(t, pool, next)
			livetest.Check(t, apptest.WaitIdle(t, app))
			got, err = next.Get(t.Context(), pool, "1")
			livetest.Check(t, err)
			wantTab(t, "release 2", got, tabOf(charged{100}, charged{400}))
			awaitHealth(t, app, true, "running", "")
		})
	}
}

func TestInlineViewOfOneVersionWaitsForNewerCode(t *testing.T) {
	testscale.Long(t)
	f := newInlineFixture(t, oldTabEvents, chargedV1{1})
	old, next := tabView("tabs", oldTabEvents, tabFold[chargedV1]()), tabView("tabs", newTabEvents, tabFold[charged]())
	old.Inline, next.Inline = true, true
	app, _ := runRelease(t, f.pool, old)
	appendTab(t, f.plainStore, "1", encodeTab(t, newTabEvents, charged{2}))
	awaitHealth(t, app, true, "degraded", "waiting for a process with newer code")
	apptest.WantPending(t, app, "deploy the release that wrote")

	runRelease(t, f.pool, next)
	livetest.Check(t, apptest.WaitIdle(t, app))
	f.want(0, chargedV1{1}, charged{2})
	awaitHealth(t, app, true, "running", "")
}
