package tagadmin

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/bulk"
	"github.com/daybook-go/daybook/internal/pg/eventlog"
	"github.com/daybook-go/daybook/internal/pg/tagsql"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// TagTenant computes the tags of all events of a tenant that is arriving. It can be repeated. It refuses to leave out a
// name that the store has installed, but the program does not declare.
func (a Admin) TagTenant(ctx context.Context, tenant string) error {
	installed, err := a.rows(ctx, a.DB)
	if err != nil || len(installed) == 0 {
		return err
	}
	rows, _ := a.DB.Query(ctx, a.sql(`SELECT lo, hi FROM {schema}.tenant_ranges($1)`), tenant)
	ranges, err := pgx.CollectRows(rows, pgx.RowToStructByPos[struct{ Lo, Hi string }])
	for _, r := range ranges {
		for at := (cursor{r.Lo, 0}); err == nil && at.stream != ""; {
			after := at // the transaction may be retried
			err = bulk.Tx{}.Run(ctx, a.DB, func(tx pgx.Tx) (err error) {
				at, err = a.tagNext(ctx, tx, installed, after, r.Hi)
				return err
			})
		}
	}
	if err != nil {
		return fmt.Errorf("tag the events of tenant %q: %w", tenant, err)
	}
	return nil
}

// cursor is the last event that was tagged. The zero value is the end.
type cursor struct {
	stream  string
	version eventstore.Version
}

// tagNext tags the next events of the streams below end.
func (a Admin) tagNext(ctx context.Context, tx pgx.Tx, installed []row, after cursor, end string) (cursor, error) {
	var types, names []string
	for _, r := range installed {
		types, names = append(types, r.Type), append(names, r.Name)
	}
	if _, err := tx.Exec(ctx, a.sql(`SELECT pg_advisory_xact_lock({schema}.tagging_lock())`)); err != nil {
		return cursor{}, err
	}
	events, err := a.log(tx).Page(ctx, "stream_id, version", `
SELECT * FROM `+eventlog.OfTypesSQL("e.*", "$4")+` e WHERE (stream_id, version) > ($1, $2) AND stream_id < $3 ORDER BY stream_id, version LIMIT $5`,
		after.stream, int64(after.version), end, types, batchEvents)
	if err != nil || len(events) == 0 {
		return cursor{}, err
	}
	declared, tagged := declaredBy(a.Writers...), make([]tagsql.Event, len(events))
	for i, e := range events {
		if at := slices.IndexFunc(installed, func(r row) bool { return r.Type == e.Type && r.EnforcedAfter != nil && !declared.has(r.pair) }); at >= 0 {
			return cursor{}, fmt.Errorf("the store enforces %q on event type %q, which this program does not declare: use the release that does", installed[at].Name, e.Type)
		}
		if tagged[i], err = a.compute(e); err != nil {
			return cursor{}, fmt.Errorf("version %d of stream %q: %s", e.Version, e.Stream, personal.Loggable(e.Data, err.Error()))
		}
	}
	for _, name := range slices.Compact(names) {
		if err := tagsql.Replace(ctx, tx, a.Schema, name, tagged); err != nil {
			return cursor{}, err
		}
	}
	last := events[len(events)-1]
	return cursor{last.Stream.String(), last.Version}, nil
}
