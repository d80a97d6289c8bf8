package release_test

import (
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

// In a store without tenants, the workers of the release would repeat the effects of imported history.
func TestImportWaitsForTheWorkersOfTheRelease(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx, pool := t.Context(), pgtest.New(t)
	url, released := pgtest.URL(pool), program(t, release.Commit, bank)
	store := livetest.Store(t, pool, postgres.Config{})
	load := func(id string, flags eventstore.Flags, cfg postgres.ImportConfig) error {
		data := eventstore.EventData{ID: uuid.NewSHA1(uuid.Nil, []byte(id)), Type: "noted", ContentType: "text/plain", Flags: flags}
		_, err := store.Import(ctx, func(yield func(eventstore.RecordedEvent, error) bool) {
			yield(eventstore.RecordedEvent{EventData: data, Stream: eventstore.NewStreamID("note", id), Version: 1, RecordedAt: time.Now()}, nil)
		}, cfg)
		return err
	}
	livetest.Check(t, load("before", 0, postgres.ImportConfig{}))
	output(t, command(t, url, released, "migrate"))
	_, stop := serve(t, command(t, url, released, "serve", "1"))
	defer stop()
	livetest.Until(t, pool, "the process reports its workers", `SELECT EXISTS (SELECT FROM daybook.processes WHERE workers @> '[{"kind":"consumer"}]')`)

	db := transfer.Database{Pool: pool, Store: store, Schema: "daybook", Progress: func(string, int64, int64) {}}
	_, dryRun := db.Import(ctx, strings.NewReader(`{"stream":"note-file","type":"noted","data":1}`), transfer.ImportOptions{DryRun: true})
	for name, err := range map[string]error{
		"history":       load("refused", 0, postgres.ImportConfig{}),
		"flagged event": load("refused", eventstore.FlagMoved, postgres.ImportConfig{RunEffects: true}),
		"dry run":       dryRun,
	} {
		if err == nil || !strings.Contains(err.Error(), "upgrade or stop them") {
			t.Errorf("%s: got %v, want a refusal", name, err)
		}
	}
	livetest.Check(t, load("before", 0, postgres.ImportConfig{})) // stores nothing
	livetest.Check(t, load("asked", 0, postgres.ImportConfig{RunEffects: true}))
	stop()
	livetest.Check(t, load("after", 0, postgres.ImportConfig{}))
	if got := livetest.QueryValue[string](t, pool, `SELECT string_agg(stream_id, ' ' ORDER BY position) FROM daybook.events`); got != "note-before note-asked note-after" {
		t.Errorf("the log has %s", got)
	}
}
