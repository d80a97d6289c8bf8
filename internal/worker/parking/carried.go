package parking

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// A moved event has usually had its effects in the source store. The table carried_events lists the exceptions: the
// events that waited there at a blocked key. While their tenant arrives, they fail with ErrCarried, which blocks the same
// key here. Afterwards they count as new events.

// ErrCarried is the first failure of a dead letter that has moved with its tenant. Its stored text must not change.
var ErrCarried = errors.New("moved: the key was blocked on the tenant's previous shard")

// EventRef identifies an event in every store.
type EventRef struct {
	Stream  string
	Version int64
}

// RefOf returns the reference to e.
func RefOf(e *eventstore.RecordedEvent) EventRef { return EventRef{streamOf(e), int64(e.Version)} }

// Carried says what a consumer owes a moved event.
type Carried struct {
	// Held reports that the tenant is still arriving, so the source may yet apply the event.
	Held bool
	// HasEffects is false if the event would have had none in the source either, or if the copy is being discarded.
	HasEffects bool
}

// ReadCarried returns those of events that o's consumer had yet to apply in their source store. It takes no query unless
// an event has moved with a tenant.
func (o Owner) ReadCarried(ctx context.Context, db pgsql.DB, events []eventstore.RecordedEvent) (map[EventRef]Carried, error) {
	var streams []string
	var versions []int64
	for i := range events {
		if e := &events[i]; MayBeCarried(*e) {
			streams = append(streams, streamOf(e))
			versions = append(versions, int64(e.Version))
		}
	}
	if len(streams) == 0 {
		return nil, nil
	}
	found := map[EventRef]Carried{}
	var ref EventRef
	var c Carried
	rows, _ := db.Query(ctx, o.sql(carriedSQL), o.Consumer, streams, versions)
	_, err := pgx.ForEachRow(rows, []any{&ref.Stream, &ref.Version, &c.Held, &c.HasEffects}, func() error {
		found[ref] = c
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("parking: read the carried events of %q: %w", o.Consumer, err)
	}
	return found, nil
}

// MayBeCarried reports whether e can have moved with a tenant.
func MayBeCarried(e eventstore.RecordedEvent) bool {
	return tenancy.Moved(&e.EventData) && tenancy.Of(&e.EventData) != ""
}

var carriedSQL = `
SELECT u.stream_id, u.stream_version, c.state = 'arriving', c.has_effects AND c.state <> 'left'
  FROM unnest($2::text[], $3::bigint[]) u(stream_id, stream_version), LATERAL (
       SELECT ` + tenantsql.StateSQL("x.tenant") + ` AS state, x.has_effects FROM {schema}.carried_events x
        WHERE x.stream_id = u.stream_id COLLATE "C" AND x.stream_version = u.stream_version AND x.consumer = $1 OFFSET 0) c`
