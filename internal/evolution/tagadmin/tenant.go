package tagadmin

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tagsql"
)

// TagTenant computes the tags of an arriving tenant's events after a position, and returns the end of the log. It can be
// repeated. It refuses to leave out a name that the store has installed, but the program does not declare.
func (a Admin) TagTenant(ctx context.Context, tenant string, after int64) (end int64, err error) {
	log := eventlog.Reader{DB: pgsql.Maintenance(a.DB), Schema: a.Schema}
	if end, err = log.End(ctx); err != nil {
		return 0, err
	}
	installed, err := a.rows(ctx, a.DB)
	if err != nil || len(installed) == 0 {
		return end, err
	}
	var types []string
	for _, r := range installed {
		types = append(types, r.Type)
	}
	var batch []eventstore.RecordedEvent
	var size int
	flush := func() error {
		if len(batch) == 0 {
			return nil
		} else if err := (bulk.Tx{}).Run(ctx, a.DB, func(tx pgx.Tx) error { return a.tagMoved(ctx, tx, installed, batch) }); err != nil {
			return fmt.Errorf("tag the events of tenant %q: %w", tenant, err)
		}
		batch = nil
		size = 0
		return nil
	}
	for e, err := range log.Matching(ctx, eventlog.TenantQuery{Tenant: tenant, After: after, Through: end, Filter: eventstore.Filter{Types: types}}) {
		if err != nil {
			return 0, err
		} else if !slices.Contains(types, e.Type) {
			continue
		}
		batch = append(batch, e)
		if size += len(e.Data); len(batch) == batchEvents || size >= pagesize.Bytes {
			if err := flush(); err != nil {
				return 0, err
			}
		}
	}
	return end, flush()
}

// tagMoved replaces the tags of events.
func (a Admin) tagMoved(ctx context.Context, tx pgx.Tx, installed []row, events []eventstore.RecordedEvent) (err error) {
	if _, err := tx.Exec(ctx, a.sql(`SELECT pg_advisory_xact_lock({schema}.tagging_lock())`)); err != nil {
		return err
	}
	declared, tagged := declaredBy(a.Writers...), make([]tagsql.Event, len(events))
	for i, e := range events {
		if at := slices.IndexFunc(installed, func(r row) bool { return r.Type == e.Type && r.EnforcedAfter != nil && !declared.has(r.pair) }); at >= 0 {
			return fmt.Errorf("the store enforces %q on event type %q, which this program does not declare: use the release that does", installed[at].Name, e.Type)
		}
		if tagged[i], err = a.compute(e); err != nil {
			return fmt.Errorf("version %d of stream %q: %s", e.Version, e.Stream, personal.Loggable(e.Data, err.Error()))
		}
	}
	var names []string
	for _, r := range installed {
		names = append(names, r.Name)
	}
	for _, name := range slices.Compact(names) {
		if err := tagsql.Replace(ctx, tx, a.Schema, name, tagged); err != nil {
			return err
		}
	}
	return nil
}
