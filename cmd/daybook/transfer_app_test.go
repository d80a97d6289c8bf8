package main

import (
	"context"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/ops/erasing"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

type (
	guestJoined struct {
		Guest string `privacy:"subject"`
		Email string `privacy:"personal"`
	}
	guestRow struct{ Email string }
)

var (
	guestEvents = eventstore.NewCatalog(eventstore.TypeOf[guestJoined]("guest.joined"))
	guestsView  = projection.View[string, guestRow]{Name: "guests", Version: 1, Events: guestEvents, Folds: []projection.Fold[string, guestRow]{
		projection.On(projection.ByStream, func(_ guestRow, e projection.Event[guestJoined]) guestRow { return guestRow{e.Payload.Email} }),
	}}
)

func newKeyset(t *testing.T) string {
	path := filepath.Join(t.TempDir(), "keyset.json")
	livetest.Check(t, privacy.AddLocalKey(path))
	return path
}

// runApp runs an App with view until f has returned. It closes the App, because a process can open a keyring only once.
func (s transferStore) runApp(keyset string, view projection.View[string, guestRow], f func(context.Context, *daybook.App) error) {
	s.t.Helper()
	app := daybook.New(s.pool, daybook.Config{
		Privacy: privacy.Config{KMS: privacy.LocalKeyset(keyset)}, Logger: slog.New(slog.NewTextHandler(s.t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})),
	})
	defer app.Close()
	app.Project(view)
	livetest.Check(s.t, app.Migrate(s.t.Context()))
	livetest.Check(s.t, app.Run(s.t.Context(), func(ctx context.Context) error { return f(ctx, app) }))
}

func (s transferStore) join(keyset string, guests ...string) {
	s.t.Helper()
	s.runApp(keyset, guestsView, func(ctx context.Context, app *daybook.App) error {
		store, err := app.Open(ctx)
		for _, guest := range guests {
			var e eventstore.EventData
			if err == nil {
				e, err = guestEvents.Encode(guestJoined{guest, guest + "@example.com"})
			}
			if err == nil {
				_, err = store.Append(ctx, eventstore.Write{Stream: eventstore.NewStreamID("guest", guest), Events: []eventstore.EventData{e}})
			}
		}
		return err
	})
}

func (s transferStore) forget(subject string) {
	s.t.Helper()
	livetest.Check(s.t, erasing.New(s.pool, "").Start(s.t.Context(), erasure.Request{Subject: subject, Actor: "support", Reason: "ticket 7"}))
}

// wantEmails runs the App until it is idle, and compares the rows of its view.
func (s transferStore) wantEmails(keyset string, want ...string) {
	s.t.Helper()
	s.runApp(keyset, guestsView, func(ctx context.Context, app *daybook.App) error { return app.WaitIdle(ctx) })
	if got := livetest.QueryColumn[string](s.t, s.pool, `SELECT email FROM readmodels.guests ORDER BY key`); !slices.Equal(got, want) {
		s.t.Errorf("got emails %q, want %q", got, want)
	}
}

func TestTransferNeverRevivesAnErasedSubject(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	source, keyset := newTransferStore(t), newKeyset(t)
	source.join(keyset, "ann", "bob", "cy")
	old := source.run("", "export")
	source.forget("bob")
	file := source.run("", "export")
	if strings.Contains(file, `"subject_key":{"subject":"bob"`) || strings.Contains(file, "example.com") {
		t.Errorf("the export has an erased key or a personal value:\n%s", file)
	}

	target := newTransferStore(t)
	wantContains(t, target.run(file, "import", "-"), "Imported 3 events and 1 erasure")
	wantContains(t, target.run(old, "import", "-"), "skipped 3")
	target.wantContentOf(source)
	target.wantEmails(keyset, "ann@example.com", privacy.ErasedFor("bob"), "cy@example.com")
	wantContains(t, target.run("", "erasure", "list"), "ticket 7")

	// This target has started once, so it has a keyring of its own.
	target = newTransferStore(t)
	target.join(keyset)
	target.forget("ann")
	wantContains(t, target.run(old, "import", "-"), "restart the application")
	target.wantEmails(keyset, privacy.ErasedFor("ann"), "bob@example.com", "cy@example.com")
	target.run(file, "import", "-")
	target.wantEmails(keyset, privacy.ErasedFor("ann"), privacy.ErasedFor("bob"), "cy@example.com")

	const cleartext = `{"stream":"guest-x","type":"guest.joined","data":{"Guest":"ann","Email":"x@example.com"}}`
	wantContains(t, target.fail(cleartext, "import", "-"), `line 1: `, `unencrypted personal values of subject "ann"`)
	stranger := strings.Replace(cleartext, "ann", "x", 1)
	wantContains(t, target.fail(stranger, "import", "-", "--skip-shape-check"), `line 1: `, "could never be erased", "App.Import")

	// A store can have values from before their tags, and it must be possible to copy it.
	untagged := newTransferStore(t)
	untagged.run(stranger, "import", "-")
	wantContains(t, target.run(untagged.run("", "export"), "import", "-"), "not encrypted in 1 event")
}

func TestImportRefusesPersonalDataThatItCannotKeepReadable(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	source, target, keyset := newTransferStore(t), newTransferStore(t), newKeyset(t)
	source.join(keyset, "ann")
	file := source.run("", "export")
	lines := strings.SplitAfter(file, "\n")
	event, keyring := lines[1], lines[2]
	wantContains(t, target.fail(event, "import", "-"), "which the input lacks")
	wantContains(t, target.fail(event+keyring, "import", "-"), `line 1: subject "ann" has no key in the file`)
	wantContains(t, target.fail(strings.Replace(file, `"id":"0`, `"id":"f`, 1), "import", "-"), "line 2: ", "not encrypted for this ID")

	used := newTransferStore(t)
	used.join(keyset, "bob")
	wantContains(t, used.fail(file, "import", "-"), "other keys than this store's")
	stranger := newTransferStore(t)
	stranger.forget("bob")
	wantContains(t, used.fail(stranger.run("", "export"), "import", "-"), `the erasure of subject "bob" would destroy a key`)

	// After an import, both stores create keys under the same root.
	target.run(file, "import", "-")
	source.join(keyset, "bob")
	target.run(source.run("", "export"), "import", "-")
	target.wantEmails(keyset, "ann@example.com", "bob@example.com")
	source.join(keyset, "cy")
	livetest.Exec(t, target.pool, `INSERT INTO daybook.subject_keys (subject, wrapped) VALUES ('cy', 'its own key')`)
	wantContains(t, target.fail(source.run("", "export"), "import", "-"), `subject "cy" has another key`)
	source.run("", "keys", "rotate", keyset)
	wantContains(t, target.fail(source.run("", "export"), "import", "-"), "rotated its keys")
}

func TestImportReachesViewsOfARunningApp(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, inline := range []bool{false, true} {
		s, view := newTransferStore(t), guestsView
		view.Inline = inline
		s.runApp(newKeyset(t), view, func(ctx context.Context, app *daybook.App) error {
			const line = `{"stream":"guest-ann","type":"guest.joined","data":{"Guest":"ann","Email":""}}`
			if _, err := s.execute(ctx, strings.NewReader(line), t.Output(), "import", "-"); err != nil {
				return err
			}
			return app.WaitIdle(ctx)
		})
		if row, err := view.Get(t.Context(), s.pool, "ann"); err != nil {
			t.Errorf("inline %t: got %+v and %v, want the imported row", inline, row, err)
		}
	}
}

func TestImportSurprisesNoConsumer(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newTransferStore(t)
	livetest.Check(t, apptest.New(t, s.pool, apptest.RegisterShop).Migrate(t.Context()))
	livetest.Exec(t, s.pool, `INSERT INTO daybook.consumers (consumer, version, kind, source) VALUES ('remote', 1, 'projection', 'topic orders')`)
	wantContains(t, s.run(placed("1"), "import", "-", "--dry-run"), "no effects", "--run-sagas")
	wantContains(t, s.run(placed("1"), "import", "-", "--run-sagas"), "react to the events: checkout.", "read the log: remote.")
	wantContains(t, s.run(placed("1"), "import", "-"), "skipped 1")
	if n := livetest.QueryValue[int](t, s.pool, `SELECT count(*) FROM daybook.outbox`); n != 0 {
		t.Errorf("got %d outbox rows, want none", n)
	}
	livetest.Exec(t, s.pool, `INSERT INTO daybook.consumers (consumer, version, kind, fingerprint) VALUES ('audit', 1, 'inline', 'handlers')`)
	wantContains(t, s.fail(placed("1")+placed("2"), "import", "-", "--run-sagas"), `inline projection "audit" would miss the events`)
}
