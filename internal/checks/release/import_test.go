package release_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/ops/transfer"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// The workers of the release know imported history, so they do not hold up an import into a store without tenants.
func TestImportBesideTheWorkersOfTheRelease(t *testing.T) {
	t.Parallel()
	forRunningReleases(t, testImportBesideTheWorkersOfTheRelease)
}

func testImportBesideTheWorkersOfTheRelease(t *testing.T, released string) {
	ctx, pool := t.Context(), pgtest.New(t)
	url, old := pgtest.URL(pool), program(t, released, bank)
	store := livetest.Store(t, pool, postgres.Config{})
	load := func(id string, flags eventstore.Flags, cfg postgres.ImportConfig) error {
		data := eventstore.EventData{ID: uuid.NewSHA1(uuid.Nil, []byte(id)), Type: "noted", ContentType: "text/plain", Flags: flags}
		_, err := store.Import(ctx, func(yield func(eventstore.RecordedEvent, error) bool) {
			yield(eventstore.RecordedEvent{EventData: data, Stream: eventstore.NewStreamID("note", id), Version: 1, RecordedAt: time.Now()}, nil)
		}, cfg)
		return err
	}
	livetest.Check(t, load("before", 0, postgres.ImportConfig{}))
	output(t, command(t, url, old, "migrate"))
	post, stop := serve(t, command(t, url, old, "serve", "1"))
	defer stop()
	livetest.Until(t, pool, "the process reports its workers", `SELECT EXISTS (SELECT FROM daybook.processes WHERE workers @> '[{"kind":"consumer"}]')`)

	db := transfer.Database{Pool: pool, Store: store, Schema: "daybook", Progress: func(string, int64, int64) {}}
	_, dryRun := db.Import(ctx, strings.NewReader(`{"stream":"note-file","type":"noted","data":1}`), transfer.ImportOptions{DryRun: true})
	for name, err := range map[string]error{
		"history":       load("history", 0, postgres.ImportConfig{}),
		"flagged event": load("flagged", eventstore.FlagMoved, postgres.ImportConfig{RunEffects: true}),
		"dry run":       dryRun,
	} {
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	livetest.Check(t, load("before", 0, postgres.ImportConfig{})) // stores nothing
	post(1, 1)
	const want = "note-before note-history note-flagged account-checking"
	if got := livetest.QueryValue[string](t, pool, streamsSQL); got != want {
		t.Errorf("the log has %s, want %s", got, want)
	}
}

func TestImportOfAnOlderReleaseIsFinished(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.Empty(t)
	importFile := func(commit string, streams ...string) {
		t.Helper()
		var lines strings.Builder
		for _, stream := range streams {
			fmt.Fprintf(&lines, `{"stream":%q,"type":"noted","data":1}`+"\n", stream)
		}
		output(t, command(t, pgtest.URL(pool), program(t, commit, cli), "migrate"))
		cmd := command(t, pgtest.URL(pool), program(t, commit, cli), "import", "-")
		cmd.Stdin = strings.NewReader(lines.String())
		output(t, cmd)
	}
	importFile(release.Third, "note-a", "note-b")
	importFile(workingTree, "note-a", "note-b", "note-a", "note-c")
	if got, want := livetest.QueryValue[string](t, pool, streamsSQL), "note-a note-b note-a note-c"; got != want {
		t.Errorf("the log has %s, want %s", got, want)
	}
}

const streamsSQL = "SELECT string_agg(stream_id, ' ' ORDER BY position) FROM daybook.events"
