package e2e_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestAppImportSkipsOnlyAnEqualEvent(t *testing.T) {
	t.Parallel()
	a := newPurseApp(t, pgtest.New(t), daybook.Config{})
	ctx := eventstore.WithMetadata(t.Context(), eventstore.Metadata{CorrelationID: "run 1", Headers: map[string]string{"run": "1"}})
	payments, person := purseHistory("1", purseFilled{100}, purseFilled{10}), purseHistory("2", purseOpened{"ada", "ada@example.com"})
	a.wantImport(ctx, daybook.ImportOptions{}, daybook.ImportResult{Imported: 3}, payments, person)
	ctx = eventstore.WithMetadata(t.Context(), eventstore.Metadata{CorrelationID: "run 2", Headers: map[string]string{"run": "2"}})
	a.wantImport(ctx, daybook.ImportOptions{}, daybook.ImportResult{Skipped: 3}, payments, person)

	corrected := purseHistory("1", purseFilled{100}, purseFilled{1}, purseFilled{10})
	twice := purseHistory("twice", purseFilled{1})
	for n := range 900 {
		twice = append(twice, purseHistory(fmt.Sprint("between", n), purseFilled{1})...)
	}
	timed, signed := purseHistory("1", purseFilled{100}), purseHistory("1", purseFilled{100})
	timed[0].RecordedAt, signed[0].Metadata.Actor = time.Unix(1e9, 0), "ada"
	for want, events := range map[string][]eventstore.Event[any]{
		`"purse-1" version 2 is stored with another payload`:     corrected,
		`"purse-twice" version 1 is stored with another payload`: append(twice, purseHistory("twice", purseFilled{2})...),
		`"purse-2" version 1 is stored with another payload`:     purseHistory("2", purseOpened{"ada", "other@example.com"}),
		`Type "purse.filled", not "purse.carried"`:               purseHistory("1", purseCarried{100}),
		`version 1 is stored with RecordedAt`:                    timed,
		`version 1 is stored with another Actor`:                 signed,
	} {
		_, err := a.Import(ctx, typedSource(events), daybook.ImportOptions{})
		if apptest.WantError(t, err, want); !errors.Is(err, eventstore.ErrConflict) {
			t.Errorf("got %v, want ErrConflict", err)
		}
	}
	a.wantImport(ctx, daybook.ImportOptions{LeaveOutChanged: true},
		daybook.ImportResult{Skipped: 1, LeftOut: []daybook.LeftOutStream{{Stream: purseType.Stream("1"), Version: 2}}}, corrected)
	a.wantPurse(ctx, "1", purse{Cents: 110})
}

func TestAppImportResumesInAReleaseWithAnotherEncoding(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	run := func(cents int, options ...eventstore.TypeOption) (daybook.ImportResult, error) {
		app := apptest.New(t, pool, func(app *daybook.App) {
			daybook.Aggregate(app, aggregate.Define("purse", purse.evolve, eventstore.NewCatalog(eventstore.TypeOf[purseFilled]("purse.filled", options...))))
		})
		livetest.Check(t, app.Migrate(t.Context()))
		return app.Import(t.Context(), typedSource(purseHistory("1", purseFilled{cents})), daybook.ImportOptions{})
	}
	_, err := run(5)
	livetest.Check(t, err)
	later := []eventstore.TypeOption{eventstore.EncodedAs(eventstore.JSON), eventstore.DropField(1, "Fax")}
	if result, err := run(5, later...); err != nil || result.Skipped != 1 {
		t.Errorf("got %+v, %v, want the event skipped", result, err)
	}
	_, err = run(6, later...)
	apptest.WantError(t, err, "another payload")
}

func TestAppImportRefusesTimesThatHideEvents(t *testing.T) {
	t.Parallel()
	a := newPurseApp(t, pgtest.New(t), daybook.Config{})
	for want, at := range map[string]time.Time{"ahead of the store's clock": time.Now().Add(5 * time.Hour), "but the next event has one": time.Unix(1e9, 0)} {
		events := purseHistory("1", purseFilled{1}, purseFilled{2})
		if events[1].RecordedAt = at; at.After(time.Now()) {
			events[0].RecordedAt = time.Now()
		}
		_, err := a.Import(t.Context(), typedSource(events), daybook.ImportOptions{})
		if apptest.WantError(t, err, `"purse-1"`, want); a.stored() != 0 {
			t.Errorf("%s: %d events are stored", want, a.stored())
		}
	}
}
