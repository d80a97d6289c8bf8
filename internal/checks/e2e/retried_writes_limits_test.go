package e2e_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

// callTwice runs write as a call that fails once after it, and waits for the second attempt.
func callTwice(t *testing.T, a *amounts, register func(*daybook.App), write func(ctx context.Context, app *daybooktest.App, first bool) error) {
	t.Helper()
	started := make(chan struct{})
	var app *daybooktest.App
	call := failingOnce(errProviderDown, func(ctx context.Context, first bool) error {
		<-started
		err := write(ctx, app, first)
		if err != nil {
			t.Error(err)
		}
		return bus.Permanent(err)
	})
	app = startSignupWith(t, daybook.Config{}, signupSaga(saga.Step[signup]{Name: "book", Do: callOf(call), Pivot: true}), a.register, register)
	close(started)
	awaitRow(t, app, "daybook.saga_commands WHERE state <> 'sent'")
}

func TestConcurrentWritesOfARetryTakeEffectOnce(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var a amounts
	all := []int64{1, 2, 3, 4, 5, 6}
	want := map[string][]int64{"handled": all, "appended": all, "sent": all}
	var streams []string
	for n := range 20 { // more than one write is compared with
		streams = append(streams, fmt.Sprint("own", n))
		want[streams[n]] = []int64{1}
	}
	callTwice(t, &a, func(*daybook.App) {}, func(ctx context.Context, _ *daybooktest.App, first bool) error {
		cents := all
		if first {
			cents = all[3:]
		} else {
			slices.Reverse(streams)
		}
		var writers sync.WaitGroup
		errs := make([]error, len(cents))
		for n, c := range cents {
			writers.Go(func() {
				errs[n] = errors.Join(a.handle(ctx, "handled", c), a.append(ctx, "appended", c), a.send(ctx, "sent", c))
			})
		}
		writers.Wait()
		return errors.Join(errors.Join(errs...), a.transact(ctx, streams...))
	})
	a.want(t, want)
}

func TestRetriedTransactionCommitsOnceUnlessAKeyGuardsIt(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var a amounts
	callTwice(t, &a, func(*daybook.App) {}, func(ctx context.Context, app *daybooktest.App, first bool) error {
		writes := []func(ctx context.Context, id string) error{
			func(ctx context.Context, id string) error { return a.handle(ctx, id, 1) },
			func(ctx context.Context, id string) error { return a.append(ctx, id, 1) },
			func(ctx context.Context, id string) error { return a.send(ctx, id, 1) },
			func(ctx context.Context, id string) error {
				_, err := app.Enqueue(ctx, id, apptest.Place{Cents: 1})
				return err
			},
		}
		for i, write := range writes {
			err := pgx.BeginFunc(ctx, app.Pool, func(tx pgx.Tx) error { return write(app.WithTx(tx).Context(ctx), "unguarded") })
			if first && err != nil || !first && !errors.Is(err, bus.ErrDuplicate) {
				t.Errorf("write %d, first %t: got %v", i, first, err)
			}
			// Each attempt takes another item, whose key guards the transaction.
			err = pgx.BeginFunc(ctx, app.Pool, func(tx pgx.Tx) error {
				_, err := app.WithTx(tx).Send(ctx, "item", apptest.Place{Cents: 1}, bus.WithKey(fmt.Sprint(i, first)))
				return errors.Join(err, write(app.WithTx(tx).Context(ctx), "guarded"))
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
	livetest.Check(t, a.app.WaitIdle(t.Context()))
	a.want(t, map[string][]int64{"unguarded": {1, 1, 1, 1}, "guarded": {1, 1, 1, 1, 1, 1, 1, 1}})
}

func TestRetriedCallWithLargeResultsAndSharedKeys(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type count struct{ Item int }
	var a amounts
	register := func(app *daybook.App) {
		handleWith[count](app, "count", func(ctx context.Context) error { return a.handle(ctx, "counted", 1) }, bus.WithoutKey())
	}
	large := bytes.Repeat([]byte("x"), 1<<20+1)
	callTwice(t, &a, register, func(ctx context.Context, app *daybooktest.App, _ bool) error {
		for item := range 2 { // the type ignores keys, so different commands may share one
			if _, err := app.Send(ctx, "1", count{item}, bus.WithKey("shared")); err != nil {
				return err
			}
		}
		receipt, err := aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) error {
			w.SetResult(large)
			return a.orders.In(w, "large").Decide(apptest.Place{Cents: 1}.Decide)
		})
		if err == nil && !bytes.Equal(receipt.Result, large) {
			return fmt.Errorf("got a result of %d bytes, want %d", len(receipt.Result), len(large))
		}
		return err
	})
	a.want(t, map[string][]int64{"counted": {1, 1}, "large": {1}})
}

func TestRetriedWritesThatDifferInAPersonalValueFail(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const ada, before, after = "ada@example.com", "before@example.com", "after@example.com"
	var a amounts
	type noted Registered // starts no saga
	contactType := aggregate.Define("contact", func(n int, _ noted) int { return n + 1 }, eventstore.NewCatalog(eventstore.TypeOf[noted]("contact.noted")))
	var contacts *aggregate.Repository[int, noted]
	register := func(app *daybook.App) {
		contacts = daybook.Aggregate(app, contactType)
		daybook.Command(app, "contact.note", contacts, func(c noted, _ int) ([]noted, error) { return []noted{c}, nil })
	}
	appendTo := func(ctx context.Context, id string, payloads ...noted) error {
		write := eventstore.To(contactType.Stream(id), eventstore.AnyVersion)
		for _, payload := range payloads {
			event, err := contactType.Catalog().Encode(payload)
			if err != nil {
				return err
			}
			write.Events = append(write.Events, event)
		}
		_, err := a.app.Store().Append(ctx, write)
		return err
	}
	callTwice(t, &a, register, func(ctx context.Context, app *daybooktest.App, first bool) error {
		fixed := noted{Customer: "ada", Email: ada}
		changed := noted{Customer: "bob", Email: after}
		if first {
			changed.Email = before
		}
		writes := []func() error{
			func() error {
				_, err := contacts.Handle(ctx, "handled", func(int) ([]noted, error) { return []noted{fixed, changed}, nil })
				return err
			},
			func() error {
				_, err := app.Send(ctx, "sent", changed)
				return err
			},
			func() error {
				_, err := app.Enqueue(ctx, "queued", changed)
				return err
			},
			func() error { return appendTo(ctx, "first", changed, fixed) },
			func() error { return appendTo(ctx, "later", fixed, changed) },
			func() error { return appendTo(ctx, "one-subject", fixed, noted{Customer: "ada", Email: changed.Email}) },
		}
		err := appendTo(ctx, "equal", fixed, noted{Customer: "bob", Email: before})
		if !first {
			wantVaried(t, writes...)
			return err
		}
		for _, write := range writes {
			err = errors.Join(err, write())
		}
		return err
	})
	livetest.Check(t, a.app.WaitIdle(t.Context()))

	for id, want := range map[string][]string{
		"handled": {ada, before}, "sent": {before}, "queued": {before},
		"equal": {ada, before}, "first": {before, ada}, "later": {ada, before}, "one-subject": {ada, before},
	} {
		var got []string
		for e, err := range a.app.Store().ReadStream(t.Context(), contactType.Stream(id), eventstore.Range{}) {
			livetest.Check(t, err)
			payload, err := contactType.Catalog().Decode(e)
			livetest.Check(t, err)
			got = append(got, payload.(noted).Email)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", id, got, want)
		}
	}
}
