package moving

import (
	"context"
	"errors"
	"iter"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	goesaggregate "github.com/modernice/goes/aggregate"
	"github.com/modernice/goes/aggregate/repository"
	goespostgres "github.com/modernice/goes/backend/postgres"
	"github.com/modernice/goes/codec"
	"github.com/modernice/goes/event"
	"github.com/modernice/goes/event/query"
	"github.com/modernice/goes/helper/streams"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// region goes
func importAccounts(ctx context.Context, app *daybook.App, old event.Store) (daybook.ImportResult, error) {
	return app.Import(ctx, history(ctx, old, "account"), daybook.ImportOptions{})
}

// history returns the events of one kind of aggregate, whose name becomes the category.
func history(ctx context.Context, old event.Store, name string) iter.Seq2[eventstore.Event[any], error] {
	return func(yield func(eventstore.Event[any], error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		stopped := errors.New("the import has stopped")
		events, errs, err := old.Query(ctx, query.New(query.AggregateName(name),
			query.SortBy(event.SortTime, event.SortAsc), query.SortBy(event.SortAggregateVersion, event.SortAsc)))
		if err == nil {
			err = streams.Walk(ctx, func(e event.Event) error {
				id, _, version := e.Aggregate()
				if !yield(eventstore.Event[any]{
					Stream: eventstore.NewStreamID(name, id.String()), Version: eventstore.Version(version),
					ID: e.ID(), RecordedAt: e.Time(), Payload: e.Data(),
				}, nil) {
					return stopped
				}
				return nil
			}, events, errs)
		}
		if err != nil && err != stopped {
			yield(eventstore.Event[any]{}, err)
		}
	}
}

// endregion

func TestGoes(t *testing.T) {
	t.Parallel()
	ctx, source, to := t.Context(), pgtest.Empty(t), newTarget(t)
	registry := codec.New()
	codec.Register[Opened](registry, "bank.account.opened")
	codec.Register[Deposited](registry, "bank.account.deposited")
	old := goespostgres.NewEventStore(registry, goespostgres.URL(pgtest.URL(source)), goespostgres.Database(source.Config().ConnConfig.Database))
	livetest.Check(t, old.Connect(ctx))
	defer old.Pool().Close()
	save := func(a *goesaggregate.Base, payloads ...any) {
		t.Helper()
		for _, payload := range payloads {
			name := "bank.account.deposited"
			if _, ok := payload.(Opened); ok {
				name = "bank.account.opened"
			}
			goesaggregate.Next(a, name, payload)
		}
		livetest.Check(t, repository.New(old).Save(ctx, a))
	}
	wantImport := func(imported, skipped int64) {
		t.Helper()
		if result, err := importAccounts(ctx, to.app, old); err != nil || result.Imported != imported || result.Skipped != skipped {
			t.Fatalf("got %+v, %v, want %d imported and %d skipped", result, err, imported, skipped)
		}
	}
	ada, bob := goesaggregate.New("account", uuid.New()), goesaggregate.New("account", uuid.New())
	save(ada, Opened{"c-1", "Ada Lovelace"}, Deposited{100})
	save(bob, Opened{"c-2", "Bob"})
	save(goesaggregate.New("till", uuid.New()), Deposited{7})
	save(ada, Deposited{20})
	wantImport(4, 0)

	save(bob, Deposited{5})
	save(ada, Deposited{3})
	wantImport(2, 4)
	to.wantAccount(ada.ID.String(), Account{"Ada Lovelace", 123}, 4)
	to.wantAccount(bob.ID.String(), Account{"Bob", 5}, 2)

	found, errs, err := old.Query(ctx, query.New(query.AggregateName("account"), query.SortByTime()))
	livetest.Check(t, err)
	originals, err := streams.Drain(ctx, found, errs)
	livetest.Check(t, err)
	stored := to.log()
	for i, original := range originals {
		if e := stored[i]; e.ID != original.ID() || e.RecordedAt.Sub(original.Time()).Abs() > time.Microsecond {
			t.Errorf("event %d is %s of %s, want %s of %s", i, e.ID, e.RecordedAt, original.ID(), original.Time())
		}
	}

	// A stream whose first event is deleted is refused.
	eve := goesaggregate.New("account", uuid.New())
	first := goesaggregate.Next(eve, "bank.account.deposited", Deposited{1})
	save(eve, Deposited{2})
	livetest.Check(t, old.Delete(ctx, first.Any()))
	if _, err := importAccounts(ctx, to.app, old); err == nil || !strings.Contains(err.Error(), eve.ID.String()) {
		t.Errorf("got %v, want an error that names the truncated stream", err)
	}

	to.wantToContinue(ada.ID.String(), 123, func(ctx context.Context) {
		status, err := to.app.Forget(ctx, "c-1", "test", "request")
		if err != nil || status.Events != 1 || len(status.NotErased) > 0 {
			t.Errorf("forget: %+v, %v", status, err)
		}
		if account, err := to.accounts.Load(ctx, ada.ID.String()); err != nil || account.State.Name != privacy.ErasedFor("c-1") {
			t.Errorf("after the erasure: %+v, %v", account.State, err)
		}
	})
}
