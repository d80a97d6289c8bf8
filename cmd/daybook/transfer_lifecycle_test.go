package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestTransferKeepsClosedStreamsAndPeriods(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const states = `SELECT concat_ws(' ', stream_id, version, closed, truncated_before) FROM daybook.streams ORDER BY 1`
	ctx, source := t.Context(), newTransferStore(t)
	store := livetest.Store(t, source.pool, pgstore.Config{})
	card := func(id string) eventstore.StreamID { return eventstore.NewStreamID("card", id) }
	three := []eventstore.EventData{{Type: "t"}, {Type: "t"}, {Type: "t"}}
	_, err := store.Append(ctx,
		eventstore.Write{Stream: card("both"), Events: three, Closes: true, PeriodStart: 2},
		eventstore.Write{Stream: card("closed"), Events: three[:1], Closes: true},
		eventstore.Write{Stream: card("open"), Events: three[:1]},
		eventstore.Write{Stream: card("period"), Events: three, PeriodStart: 3})
	livetest.Check(t, err)
	want := []string{"card-both 3 t 2", "card-closed 1 t 0", "card-open 1 f 0", "card-period 3 f 3"}
	file := source.run("", "export")
	earlier := strings.NewReplacer(`,"closes":true`, "", `,"starts_period":true`, "", `,"lifecycle":true`, "").Replace(file)
	lines := strings.SplitAfter(file, "\n")

	target := newTransferStore(t)
	for range 2 {
		target.run(file, "import", "-")
		target.wantColumn(states, want...)
	}
	_, err = livetest.Store(t, target.pool, pgstore.Config{}).Append(ctx, eventstore.To(card("closed"), eventstore.AnyVersion, three[0]))
	if !errors.Is(err, eventstore.ErrStreamClosed) {
		t.Fatalf("append after the import: got %v, want ErrStreamClosed", err)
	}
	const next = `{"stream":"card-closed","type":"t","data":1,"version":2}`
	wantContains(t, target.fail(numberedEvents(1)+next, "import", "-"), `line 2: stream "card-closed" is closed in this store`)

	t.Run("in parts, and after the file of an earlier release", func(t *testing.T) {
		target := newTransferStore(t)
		target.run(strings.Join(lines[1:3], ""), "import", "-")
		target.wantColumn(states, "card-both 2 f 2")
		wantContains(t, target.run(earlier, "import", "-"), "does not say which streams are closed")
		target.wantColumn(`SELECT stream_id FROM daybook.streams WHERE closed`)
		wantContains(t, target.run(file, "import", "-"), "skipped 8")
		target.wantColumn(states, want...)
	})
	t.Run("events after the closing one", func(t *testing.T) {
		target := newTransferStore(t)
		wantContains(t, target.fail(lines[4]+next, "import", "-"), `line 1: closes is set at version 1 of stream "card-closed", which has later events`)
		target.run(earlier, "import", "-")
		target.run(next, "import", "-")
		wantContains(t, target.fail(file, "import", "-"), "line 5: closes is set")
	})
	t.Run("Store.Import", func(t *testing.T) {
		target := newTransferStore(t)
		into := livetest.Store(t, target.pool, pgstore.Config{})
		closeAt := func(version eventstore.Version) error {
			lifecycle := &postgres.ImportLifecycle{
				Closes:       func(e eventstore.RecordedEvent) bool { return e.Version == version },
				StartsPeriod: func(e eventstore.RecordedEvent) bool { return e.Version == 2 },
			}
			_, err := into.Import(ctx, store.ReadStream(ctx, card("both"), eventstore.Range{}), pgstore.ImportConfig{Lifecycle: lifecycle})
			return err
		}
		if err := closeAt(2); !errors.Is(err, eventstore.ErrInvalid) {
			t.Errorf("closing before the last event: got %v, want ErrInvalid", err)
		}
		livetest.Check(t, closeAt(3))
		target.wantColumn(states, want[0])
	})
	t.Run("a resumed export", func(t *testing.T) {
		source, path := transferStore{t, source.pool}, filepath.Join(t.TempDir(), "events.jsonl")
		livetest.Check(t, os.WriteFile(path+".partial", []byte(earlier), 0o600))
		wantContains(t, source.fail("", "export", path), "another release")
		livetest.Check(t, os.WriteFile(path+".partial", []byte(strings.Join(lines[:4], "")), 0o600))
		source.run("", "export", path)
		if got, err := os.ReadFile(path); string(got) != file {
			t.Errorf("got %s and %v, want %s", got, err, file)
		}
	})
	t.Run("tenants", func(t *testing.T) {
		first, second := newTransferStore(t), newTransferStore(t)
		first.withTenants(newKeyset(t), func(app *daybook.App, _ *postgres.Store) { livetest.Check(t, app.Tenants().Add(ctx, "acme")) })
		first.run(earlier, "import", "-", "--tenant", "acme")
		livetest.Exec(t, first.pool, "UPDATE daybook.tenants SET state = 'leaving'")
		wantContains(t, first.fail(file, "import", "-", "--tenant", "acme"), "acme")
		first.wantColumn(`SELECT stream_id FROM daybook.streams WHERE closed`)
		livetest.Exec(t, first.pool, "UPDATE daybook.tenants SET state = 'active'")
		first.run(file, "import", "-", "--tenant", "acme")
		second.run(first.run("", "tenant", "export", "acme"), "import", "-")
		second.wantColumn(strings.Replace(states, "stream_id", "replace(stream_id, 'acme/', '')", 1), want...)
	})
}
