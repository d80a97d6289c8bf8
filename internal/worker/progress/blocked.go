package progress

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Reader is a consumer that has effects for tenants: any but an inbox or an inactive version of a projection.
type Reader struct {
	Name     string
	Version  int
	Kind     registry.Kind
	ReadsLog bool
}

// BlockedKey is a key of a tenant at which a [Reader] waits.
type BlockedKey struct {
	Reader
	Key         string
	State       parking.State
	First, Last int64
	// Message is the ID of the failed message. It is zero while the key drains.
	Message uuid.UUID
	// Carried reports that the dead letter has come with an arriving tenant, and Settled that the source no longer has it.
	Carried, Settled bool
}

var (
	readerColumns = `c.consumer, c.version, c.kind, ` + registry.ReadsLogSQL("c.source") + ` AND ` + registry.KindSQL("c.kind", readsSource)
	isReader      = `coalesce(v.role = 'active', true) AND NOT ` + registry.KindSQL("c.kind", registry.Kind.IsForeign)
)

func readsSource(k registry.Kind) bool { return k.Reads() == registry.FromSource }

// Readers returns the readers of a store.
func Readers(ctx context.Context, db pgsql.DB, schema string) ([]Reader, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(`SELECT `+readerColumns+` FROM `+withBuilds+` WHERE `+isReader, schema))
	return pgx.CollectRows(rows, pgx.RowToStructByPos[Reader])
}

// BlockedKeys returns the blocked keys of a tenant, sorted by their reader. Backlogs are not among them.
func BlockedKeys(ctx context.Context, db pgsql.DB, schema, tenant string) ([]BlockedKey, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(blockedKeysSQL, schema), tenant, uuid.Nil.String())
	return pgx.CollectRows(rows, pgx.RowToStructByPos[BlockedKey])
}

var blockedKeysSQL = `
SELECT ` + readerColumns + `, p.sequence, p.state, p.first_position, p.last_position, coalesce(l.id, $2::text::uuid), l.carried IS TRUE, l.settled IS TRUE
  FROM ` + withBuilds + ` JOIN {schema}.parked p USING (consumer, version) LEFT JOIN LATERAL (` + parking.LetterOfSQL("p") + `) l ON true
 WHERE ` + isReader + ` AND {schema}.tenant_of(p.sequence) = $1 AND NOT ` + parking.IsBacklogSQL("p") + `
 ORDER BY c.consumer, c.version, p.sequence, p.topic`
