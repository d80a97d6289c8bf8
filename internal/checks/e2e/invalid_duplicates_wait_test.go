package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func beginUntilCleanup(t *testing.T, app *daybooktest.App) pgx.Tx {
	t.Helper()
	tx, err := app.Pool.Begin(t.Context())
	livetest.Check(t, err)
	t.Cleanup(func() { _ = tx.Rollback(context.Background()) })
	return tx
}

// answerAfterEnd calls duplicate, ends first once that call waits for it, and returns the answer.
func answerAfterEnd(t *testing.T, first pgx.Tx, commit bool, duplicate func() string) string {
	t.Helper()
	answer := make(chan string, 1)
	go func() { answer <- duplicate() }()
	livetest.Eventually(t, "the duplicate waits or returns", func() (waits bool) {
		const sql = `SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))
			AND (locktype = 'transactionid' OR locktype = 'advisory' AND mode = 'ShareLock'))`
		livetest.Check(t, first.QueryRow(t.Context(), sql).Scan(&waits))
		return waits || len(answer) > 0
	})
	if len(answer) > 0 {
		t.Fatalf("got %q while the first call was open", <-answer)
	}
	if commit {
		livetest.Check(t, first.Commit(t.Context()))
	} else {
		livetest.Check(t, first.Rollback(t.Context()))
	}
	return <-answer
}

func describeAnswer(success bool, err error) string {
	if errors.Is(err, errQuoteLapsed) {
		return "422"
	} else if errors.Is(err, bus.ErrDuplicate) {
		return fmt.Sprint(success, " duplicate")
	}
	return fmt.Sprint(success, err)
}

func TestInvalidDuplicateWaitsForAnOpenFirstCall(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	forEachQuoteDesk(t, func(t *testing.T, d *quoteDesk) {
		// The commands have no address, as those of the endpoint.
		send := func(ctx context.Context, key string) string {
			reply, err := d.Send(ctx, "", d.command, bus.WithKey(key))
			return describeAnswer(reply.Result != nil, err)
		}
		enqueue := func(ctx context.Context, key string) string {
			_, err := d.Enqueue(ctx, "", d.command, bus.WithKey(key))
			return describeAnswer(true, err)
		}
		post := func(prefer string) func(context.Context, string) string {
			return func(_ context.Context, key string) string { return d.post(t, "ada", key, prefer)[:3] }
		}
		const success = "true <nil>"
		for name, c := range map[string]struct {
			first, duplicate func(context.Context, string) string
			inTx             bool
			want             string
		}{
			"send":                    {send, send, false, success},
			"send in a tx":            {send, send, true, "true duplicate"},
			"enqueue":                 {enqueue, enqueue, false, success},
			"enqueue in a tx":         {enqueue, enqueue, true, "true duplicate"},
			"enqueue after send":      {send, enqueue, false, success},
			"post":                    {send, post(""), false, "200"},
			"asynchronous":            {enqueue, post("respond-async"), false, "202"},
			"asynchronous after send": {send, post("respond-async"), false, "202"},
		} {
			for commit, want := range map[bool]string{true: c.want, false: "422"} {
				t.Run(fmt.Sprint(name, ", commit ", commit), func(t *testing.T) {
					key := fmt.Sprintf("%x-%t", name, commit)
					lapsedQuotes.Delete(d.command.Quote)
					first := beginUntilCleanup(t, d.App)
					if got := c.first(d.WithTx(first).Context(d.ctx), key); got != success {
						t.Fatalf("the first call: got %q", got)
					}
					d.lapse()
					ctx := d.ctx
					if c.inTx {
						ctx = d.WithTx(beginUntilCleanup(t, d.App)).Context(ctx)
					}
					if got := answerAfterEnd(t, first, commit, func() string { return c.duplicate(ctx, key) }); got != want {
						t.Errorf("got %q, want %q", got, want)
					}
					if !commit { // the lookup has kept neither a lock nor a row
						lapsedQuotes.Delete(d.command.Quote)
						if got := c.first(d.ctx, key); got != success {
							t.Errorf("a valid call: got %q", got)
						}
					}
				})
			}
		}
	})
}

func TestRefusedDuplicateWaitsForAnOpenFirstCall(t *testing.T) {
	t.Parallel()
	type payOnce struct{}
	calls := 0
	app := daybooktest.Start(t, daybook.Config{MaxConns: apptest.FewConns}, func(app *daybook.App) {
		wallets := daybook.Aggregate(app, aggregate.Define("wallet", apptest.Order.Evolve, apptest.Events))
		daybook.Handle(app, "quote.pay", func(ctx context.Context, id string, _ payOnce) (bus.Reply, error) {
			if calls++; calls > 1 {
				return bus.Reply{}, bus.Refuse("lapsed", errQuoteLapsed)
			}
			_, err := wallets.Handle(ctx, id, func(apptest.Order) ([]apptest.Event, error) { return []apptest.Event{apptest.Paid{}}, nil })
			return bus.Reply{}, err
		})
	})
	first := beginUntilCleanup(t, app)
	_, err := app.WithTx(first).Send(t.Context(), "1", payOnce{}, bus.WithKey("k"))
	livetest.Check(t, err)
	got := answerAfterEnd(t, first, true, func() string {
		reply, err := app.Send(t.Context(), "1", payOnce{}, bus.WithKey("k"))
		return describeAnswer(reply.Repeated, err)
	})
	if got != "true <nil>" {
		t.Errorf("got %q, want the first success", got)
	}
}
