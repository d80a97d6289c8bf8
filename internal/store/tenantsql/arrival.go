package tenantsql

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
)

// Arrival says which consistency tokens of a tenant's earlier shards a store honours. It is stored as JSON.
type Arrival struct {
	// Position is that of an event in this store which no moved event follows.
	Position   int64 `json:"position"`
	Partitions int   `json:"partitions"`
	// Sources has the history of each earlier shard by epoch, as it was when the tenant left.
	Sources map[uuid.UUID]History `json:"sources"`
}

// History describes the positions of a log.
type History struct {
	End int64 `json:"end"`
	// Skipped has the ranges that failovers have skipped, without their upper bounds.
	Skipped [][2]int64 `json:"skipped"`
}

func (h History) has(position int64) bool {
	return position <= h.End && !slices.ContainsFunc(h.Skipped, func(r [2]int64) bool { return r[0] <= position && position < r[1] })
}

// ArrivalSQL is the [Arrival] of a tenant, or NULL.
func ArrivalSQL(tenant string) string {
	return `(SELECT known.arrival FROM {schema}.tenants known WHERE known.name = ` + tenant + `)`
}

// SaveArrival replaces the [Arrival] of a tenant.
func (t Table) SaveArrival(ctx context.Context, tenant string, a Arrival) error {
	text, err := json.Marshal(a)
	if err == nil {
		_, err = t.DB.Exec(ctx, t.sql(`UPDATE {schema}.tenants SET arrival = $2::text::jsonb WHERE name = $1`), tenant, string(text))
	}
	return err
}

// Translate returns a token of this store, whose epoch is given, that covers the writes of an earlier shard's token. It
// reports false if those writes have not come here, because a restore or a failover had lost them.
func (a Arrival) Translate(token eventstore.Token, epoch uuid.UUID) (_ eventstore.Token, ok bool) {
	source, known := a.Sources[token.Epoch()]
	var streams []uint32
	anyStream := false
	for _, m := range token.Marks() {
		known = known && source.has(m.Position.Ordinal())
		streams = append(streams, m.Streams...)
		anyStream = anyStream || m.Streams == nil
	}
	if !known {
		return eventstore.Token{}, false
	} else if anyStream {
		streams = nil
	}
	marks := make([]eventstore.Mark, a.Partitions) // a stream can have another partition here
	for partition := range marks {
		marks[partition] = eventstore.Mark{Partition: partition, Position: eventstore.PositionAt(a.Position), Streams: streams}
	}
	return eventstore.MakeToken(epoch, marks...), true
}
