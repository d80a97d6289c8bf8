package e2e_test

import (
	"bytes"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

// importValues imports each value as the only event of a new stream.
func importValues(t *testing.T, store *postgres.Store, category string, catalog *eventstore.Catalog, values ...any) {
	t.Helper()
	_, err := store.Import(t.Context(), func(yield func(eventstore.RecordedEvent, error) bool) {
		for _, v := range values {
			data, err := catalog.Encode(v)
			data.ID = uuid.New()
			stream := eventstore.NewStreamID(category, data.ID.String())
			if !yield(eventstore.RecordedEvent{EventData: data, Stream: stream, Version: 1, RecordedAt: time.Unix(1e9, 0)}, err) {
				return
			}
		}
	}, postgres.ImportConfig{})
	livetest.Check(t, err)
}

func TestImportedPayloadsAreCheckedAtTheNextStart(t *testing.T) {
	f := newDeployFixture(t)
	current := finePaid[paidAmount]()
	f.deploy(current)
	importValues(t, f.store, "fine", current, slices.Repeat([]any{paidAmount{1}}, 1100)...) // more events than a normal start-up check reads
	importValues(t, f.store, "fine", finePaid[paidNoted](), paidNoted{1, "late"})
	f.wantRefused(current, `"Note"`)
	f.deploy(finePaid[paidNoted]())

	checked := f.recordedShapes()
	if f.deploy(finePaid[paidNoted]()); f.recordedShapes() != checked {
		t.Error("the import was checked twice")
	}
	importValues(t, f.store, "fine", current, paidAmount{1})
	f.deploy(current) // a rollback still starts
}

func TestImportedPayloadsAreCheckedForConsumers(t *testing.T) {
	f := newDeployFixture(t)
	shapes := daybook.Shapes{Projections: []projection.Definition{fineTotal(finePaid[paidSum](), func(p paidSum) int64 { return p.Sum })}}
	livetest.Check(t, daybook.CheckShapes(t.Context(), f.pool, shapes))
	importValues(t, f.store, "fine", finePaid[paidAmount](), paidAmount{1})
	if err := daybook.CheckShapes(t.Context(), f.pool, shapes); !errors.Is(err, daybook.ErrIncompatibleChange) {
		t.Errorf("got %v, want a refusal", err)
	}
}

func TestImportEncryptsWithTheTargetsKeys(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	contacts := contactsView
	contacts.Inline = true
	open := func() (*daybooktest.App, *postgres.Store) {
		app := daybooktest.Start(t, daybook.Config{MaxConns: 6}, func(app *daybook.App) {
			daybook.Aggregate(app, memberType)
			app.Project(contacts)
		})
		store, err := app.Open(t.Context())
		livetest.Check(t, err)
		return app, store
	}
	_, source := open()
	app, target := open()
	asJSON := eventstore.NewCatalog(eventstore.TypeOf[memberJoined]("member.joined", eventstore.EncodedAs(eventstore.JSON)))
	importValues(t, source, "member", asJSON, memberJoined(annJoins))
	importValues(t, source, "member", joinEvents, memberJoined{"bob", "PII-bob@example.com"})
	_, err := keyring.Destroy(t.Context(), app.Pool, "daybook", "bob")
	livetest.Check(t, err)
	_, err = target.Import(t.Context(), source.ReadAll(t.Context(), eventstore.Position{}, eventstore.Filter{}), postgres.ImportConfig{})
	livetest.Check(t, err)

	var emails []string
	for e, err := range target.ReadAll(t.Context(), eventstore.Position{}, eventstore.Filter{}) {
		livetest.Check(t, err)
		if bytes.Contains(e.Data, []byte("@example.com")) {
			t.Errorf("%s has an address in clear", e.Stream)
		}
		row, err := contacts.Get(t.Context(), app.Pool, e.Stream.ID)
		livetest.Check(t, err)
		emails = append(emails, row.Email)
	}
	if want := []string{annJoins.Email, privacy.Erased}; !slices.Equal(emails, want) {
		t.Errorf("the inline view has %q, want %q", emails, want)
	}
}

func TestRunChecksImportedPayloads(t *testing.T) {
	testscale.Long(t)
	f := newDeployFixture(t)
	app := apptest.New(t, f.pool, func(app *daybook.App) {
		app.Project(fineTotal(finePaid[paidSum](), func(p paidSum) int64 { return p.Sum }))
	})
	livetest.Check(t, app.Migrate(t.Context()))
	store, err := app.Open(t.Context())
	livetest.Check(t, err)
	importValues(t, store, "fine", finePaid[paidAmount](), paidAmount{1})
	if err := app.Run(t.Context(), app.WaitIdle); !errors.Is(err, daybook.ErrIncompatibleChange) {
		t.Errorf("got %v, want a refusal", err)
	}
}
