package operations

import (
	"bytes"
	"context"
	"iter"
	"sync"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/snapshot"
)

// shelf is a snapshot store outside the database. It keeps the latest snapshot of each stream, but offers none to a load.
type shelf struct {
	events eventstore.StreamReader
	kept   *sync.Map // eventstore.StreamID to snapshot.Snapshot
}

func (s shelf) Load(ctx context.Context, stream eventstore.StreamID, _ string, _ eventstore.Version) (snapshot.Snapshot, iter.Seq2[eventstore.RecordedEvent, error], error) {
	return snapshot.Snapshot{}, s.events.ReadStream(ctx, stream, eventstore.Range{}), nil
}

func (s shelf) Save(_ context.Context, taken snapshot.Snapshot, _ int) error {
	s.kept.Store(taken.Stream, taken)
	return nil
}

func (s shelf) Delete(_ context.Context, stream eventstore.StreamID) error {
	s.kept.Delete(stream)
	return nil
}

func (s shelf) DeleteCategory(context.Context, string) (int64, error) {
	s.kept.Clear()
	return 0, nil
}

var shelvedIDs = []string{"ann", "doomed"}

var settledSQL = `
SELECT NOT EXISTS (SELECT FROM daybook.erasures WHERE completed_at >= now() - make_interval(secs => ` + pgsql.CacheTimeSQL(time.Minute) + ` / 1e9))`

func (t *tenant) shelveWithoutApp() {
	store, err := postgres.New(t.Context(), t.shop().pool, postgres.Config{})
	t.must(err)
	defer store.Close()
	own := shelf{events: store, kept: new(sync.Map)}
	t.must(aggregate.NewRepository(store, accountType, aggregate.WithSnapshots(own, snapshot.Every(1))).Snapshots().Rebuild(t.ctx(), "ann"))
}

// shelvedSnapshots has snapshots in a store of the application, from a repository that is not registered. They may hold
// an address only while a load returns it. A second shelf belongs to a program without an App, so erasures only name it.
var shelvedSnapshots = feature{
	name: "shelf",
	register: func(s *shop) {
		own := shelf{events: s.Store(), kept: &s.outside.shelf}
		s.shelved = aggregate.NewRepository(s.Store(), accountType, aggregate.WithSnapshots(own, snapshot.Every(1)))
	},
	fill: func(t *tenant) {
		if t == t.tenants[0] { // the audit records the erasures so far, and so leaves the next snapshots alone
			livetest.Until(t, t.shop().pool, "the erasures have settled", settledSQL)
			_, err := t.shop().Findings(t.Context())
			t.must(err)
			t.shelveWithoutApp()
		}
		for _, id := range shelvedIDs {
			t.must(t.shop().shelved.Snapshots().Rebuild(t.ctx(), id))
		}
	},
	proceed: func(t *tenant) {
		erased := 0
		for _, id := range shelvedIDs {
			email := t.email(ownerOf(id))
			loaded, _ := t.shop().accounts.Load(t.ctx(), id) // a deleted account has no address
			kept, ok := t.outside.shelf.Load(t.stream("account", id))
			if ok && loaded.State.Email != email && bytes.Contains(kept.(snapshot.Snapshot).Data, []byte(email)) {
				erased++
			}
		}
		t.note("erased addresses", erased, nil)
	},
}
