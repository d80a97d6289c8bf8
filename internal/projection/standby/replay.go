package standby

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Replay follows the replay of one token. An inline view needs it, because it has no checkpoint.
type Replay struct {
	// Server is the [ServerSQL] of the last server that had all of the token's commits.
	Server string
	// Stored is true if the last check found the token's positions.
	Stored bool
	// horizon is above the ID of every transaction that the token covers, or 0 if it is not known yet.
	horizon int64
}

// Check updates r from the database.
//
// A mark with one stream is replayed when its position is stored, because a stream commits in order. Any other mark may
// cover lower positions that committed later. Those are replayed when a projection has passed the token, or when all
// transactions have ended that were running when the position was stored. An append writes its stream's row before it
// draws a position, so the standby knows of those transactions.
func (r *Replay) Check(ctx context.Context, db Querier, store string, token eventstore.Token) error {
	var positions []int64
	settled := true
	for _, m := range token.Marks() {
		positions, settled = append(positions, m.Position.Ordinal()), settled && len(m.Streams) == 1
	}
	var server string
	var passed bool
	var oldest int64
	err := scan(ctx, db, []any{&server, &r.Stored, &passed, &oldest}, pgsql.Expand(replaySQL, store),
		pgx.QueryExecModeExec, positions, slices.Min(positions), slices.Max(positions))
	if settled = settled || passed; err == nil && r.Stored && !settled && r.horizon == 0 {
		var same string
		var horizon int64
		if err = scan(ctx, db, []any{&same, &horizon}, horizonSQL); same == server {
			r.horizon = horizon
		}
	}
	if err == nil && r.Stored && (settled || r.horizon > 0 && oldest >= r.horizon) {
		r.Server = server
	}
	return err
}

// HasBacklog reports whether the server has received more of the write-ahead log than it has replayed. known is false if
// the server does not tell.
func HasBacklog(ctx context.Context, db Querier, store string) (backlog, known bool, err error) {
	err = scan(ctx, db, []any{&backlog, &known}, pgsql.Expand(`SELECT b IS TRUE, b IS NOT NULL FROM {schema}.replay_backlog() b`, store))
	return backlog, known, err
}

// EpochEnded reports whether the store had the token's epoch earlier. If not, a standby may have yet to replay its start.
func EpochEnded(ctx context.Context, db Querier, store string, token eventstore.Token) (ended bool, err error) {
	err = scan(ctx, db, []any{&ended}, pgsql.Expand(`SELECT EXISTS (SELECT FROM {schema}.epochs WHERE epoch = $1::text::uuid)`, store), token.Epoch().String())
	return ended, err
}

func scan(ctx context.Context, db Querier, targets []any, sql string, args ...any) error {
	rows, err := db.Query(ctx, sql, args...)
	if err == nil {
		_, err = pgx.ForEachRow(rows, targets, func() error { return nil })
	}
	return err
}

// replaySQL looks for the positions $1, of which $2 is the lowest and $3 the highest. It is planned with its arguments,
// so that it reads only the newest table partitions.
var replaySQL = `
SELECT ` + ServerSQL + `,
       (SELECT bool_and(` + eventlog.CommittedSQL("p", "$2::bigint") + `) FROM unnest($1::bigint[]) p),
       NOT pg_is_in_recovery() OR $3::bigint <= ` + eventlog.TimelineStartSQL + `
         OR ` + registry.ProjectionReachedSQL("$3::bigint") + `,
       pg_snapshot_xmin(pg_current_snapshot())::text::bigint`

// horizonSQL selects the next transaction ID, which a standby reveals only through age. age reads that ID once per
// transaction, so a second call in a transaction selects 0 instead of an old value.
const horizonSQL = `
SELECT ` + ServerSQL + `,
       CASE WHEN current_setting('daybook.aged', true) = 'on' THEN 0
            WHEN set_config('daybook.aged', 'on', true) = 'on' THEN x::text::bigint + age(x::xid) END
  FROM pg_snapshot_xmin(pg_current_snapshot()) x`
