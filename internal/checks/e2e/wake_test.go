package e2e_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/demand"
)

// logReadTracer is a pgx tracer that counts the pages read from the log.
type logReadTracer struct {
	outboxTracer
	reads atomic.Int64
}

func (c *logReadTracer) TraceBatchQuery(_ context.Context, _ *pgx.Conn, d pgx.TraceBatchQueryData) {
	if strings.Contains(d.SQL, "e.position <= coalesce(nullif(current_setting('daybook.safe'") {
		c.reads.Add(1)
	}
}

// Neither the view nor the idle dispatcher reads after each commit, even if commits have messages for the relay. The
// App's clock is frozen, so the pauses must end in real time.
func TestStreamOfCommandsIsReadInBatches(t *testing.T) {
	testscale.Long(t)
	for _, publish := range []bool{false, true} {
		t.Run(fmt.Sprint("publish=", publish), func(t *testing.T) { testReadsInBatches(t, publish) })
	}
}

func testReadsInBatches(t *testing.T, publish bool) {
	const callers, commands = 4, 500
	c, cfg := new(logReadTracer), pgtest.New(t).Config()
	cfg.ConnConfig.Tracer = c
	pool, view, frozen := livetest.Connect(t, cfg), apptest.StatusView("status"), time.Now()
	app := daybook.New(pool, daybook.Config{Clock: func() time.Time { return frozen }})
	t.Cleanup(app.Close)
	apptest.RegisterOrders(app)
	app.Project(view)
	if publish {
		broker := gochannel.NewGoChannel(gochannel.Config{}, nil)
		t.Cleanup(func() { _ = broker.Close() }) // it never fails
		app.Publish("orders", broker)
	}
	livetest.Check(t, app.Migrate(t.Context()))
	apptest.Start(t, app)
	apptest.PlaceOrder(t, app, "first")
	livetest.Check(t, apptest.WaitIdle(t, app))

	before, began := c.reads.Load(), time.Now()
	var g errgroup.Group
	for caller := range callers {
		g.Go(func() (err error) {
			for i := 0; i < commands && err == nil; i++ {
				_, err = app.Send(t.Context(), fmt.Sprint(caller, "-", i), apptest.Place{Cents: 1})
			}
			return err
		})
	}
	livetest.Check(t, g.Wait())
	reads, ticks := c.reads.Load()-before, int64(time.Since(began)/demand.QuickTick)
	t.Logf("%d commands, %d ticks, %d reads of the log", callers*commands, ticks, reads)
	if before == 0 {
		t.Error("the tracer has not seen the first reads of the log")
	}
	if limit := 3*ticks + 50; reads > limit { // there may be none, because a process gets its own events from memory
		t.Errorf("got %d reads of the log, want at most %d", reads, limit)
	}
	livetest.Until(t, pool, "the view has every order, although no reader waits", "SELECT count(*) = $1 FROM readmodels.status", callers*commands+1)
}
