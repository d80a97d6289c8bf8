package sagamanager

import (
	"context"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// hookedSender calls hook when it prepares the command "react", and when it enqueues the command "enqueue".
type hookedSender struct {
	*fakeSender
	hook func(context.Context) error
}

func (p hookedSender) Prepare(ctx context.Context, to string, payload any) (flow.Command, error) {
	if payload == "react" {
		if err := p.hook(ctx); err != nil {
			return flow.Command{}, err
		}
	}
	return p.fakeSender.Prepare(ctx, to, payload)
}

func (p hookedSender) Enqueue(ctx context.Context, tx pgx.Tx, saga string, meta []eventstore.Metadata, commands []flow.Command) error {
	if slices.ContainsFunc(commands, func(c flow.Command) bool { return c.Step == "enqueue" }) {
		return p.hook(ctx)
	}
	return p.fakeSender.Enqueue(ctx, tx, saga, meta, commands)
}

func startHooked(t *testing.T, cfg Config, hook func(context.Context) error) *scriptFixture {
	t.Helper()
	w := newScriptFixture(t, script(1))
	m, err := newTestManager(w.pool, w.store.Log(), hookedSender{w.sender, hook}, cfg, script(1))
	if err != nil {
		t.Fatal(err)
	}
	w.start(m)
	return w
}

func TestUserErrorIsNotAnOutage(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, err := range map[string]error{
		"eof": io.EOF, "net": &net.DNSError{Err: "no such host"}, "deadline": context.DeadlineExceeded, "other": &pgconn.PgError{Code: "57P01"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := startHooked(t, fastConfig(), func(context.Context) error { return err })
			for _, step := range []string{"react", "enqueue"} {
				w.open("event "+step, "send "+step)
				w.open("timer "+step, "script send "+step)
			}
			w.open("healthy", "timer t 1ms")
			w.awaitInputs("healthy", 1, "opened; timer t")
			w.awaitValue("parked events", "2", "SELECT count(*)::text FROM daybook.letters WHERE state = 'parked'")
			w.awaitValue("failed timers", "2", "SELECT count(*)::text FROM daybook.sagas WHERE stuck = 'dead_letter'")
		})
	}
}

func TestReactionMayOutlastTheLease(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, trigger := range map[string]func(*scriptFixture){
		"event":  func(w *scriptFixture) { w.poke("x", "send react") },
		"timer":  func(w *scriptFixture) { w.poke("x", "script send react") },
		"action": func(w *scriptFixture) { w.plan(flow.ActionRetry, "send react", "", "x") },
		"buffered input": func(w *scriptFixture) {
			w.exec("UPDATE daybook.sagas SET paused_at = now()")
			w.poke("x", "send react")
			w.awaitValue("the buffered inputs", "1", "SELECT held::text FROM daybook.sagas")
			w.exec("UPDATE daybook.sagas SET paused_at = NULL")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg := fastConfig()
			cfg.Lease = time.Second
			w := startHooked(t, cfg, func(context.Context) error {
				<-time.After(2 * cfg.Lease)
				return nil
			})
			w.open("x")
			w.awaitInputs("x", 1, "opened")
			trigger(w)
			w.awaitValue("the sent commands", "1", "SELECT count(*)::text FROM sent")
		})
	}
}

func TestTimerReactionThatExceedsTimeoutFails(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	cfg := fastConfig()
	cfg.Timeout, cfg.Attempts = time.Second, 2
	w := startHooked(t, cfg, func(ctx context.Context) error {
		<-ctx.Done()
		return nil
	})
	w.open("x", "script send react")
	w.awaitValue("the stuck reason", "true", "SELECT (stuck_text LIKE '%Config.Timeout%')::text FROM daybook.sagas")
}

func TestBufferedInputsAreLimitedByBytes(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1))
	w.start(w.manager(Config{Poll: fastConfig().Poll}, script(1)))
	w.open("x")
	w.awaitInputs("x", 1, "opened")
	w.exec("UPDATE daybook.sagas SET paused_at = now()")
	for range 3 {
		w.poke("x", "send one", strings.Repeat("x", pagesize.Bytes/2))
	}
	w.awaitValue("the buffered inputs", "3", "SELECT held::text FROM daybook.sagas")
	w.exec("UPDATE daybook.sagas SET paused_at = NULL")
	w.awaitInputs("x", 1, "opened; poked; poked; poked")
	mustEqual(t, w.queryInt("SELECT count(DISTINCT xmin::text) FROM sent"), 2)
}
