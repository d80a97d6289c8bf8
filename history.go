package daybook

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/preflight"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/ops/history"
)

// ExportHistory writes the rows of an [App.EventTable] to the files dir/*.jsonl.gz, for DuckDB and object storage. It
// needs neither that table nor [App.Run]. It decodes the events of all aggregates and those in more. Personal fields,
// the actor and the headers are left out.
//
// After a call without an error, the files have every event that was committed before the call, and none that was
// deleted before it. Only the files that have changed are written, and written is their number, also after an error.
// Each file is replaced in one step. The next call continues an interrupted one, and concurrent calls take turns, also
// across processes. A call logs its progress, and uses one connection in addition to [Config.MaxConns].
//
// The directory is created if necessary. It must be empty, or hold the history of this store and epoch. The version
// starts at 1. Raise it when an event's fields, privacy tags or upcasters change, which writes all files again; the call
// refuses the change otherwise. With [Config.Tenants], the files cover all tenants, so ctx must not have one.
func (a *App) ExportHistory(ctx context.Context, dir string, version int, more ...*eventstore.Catalog) (written int, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("daybook: export history: %w", preflight.ExplainDenied(err))
		}
	}()
	ctx = joined.With(ctx, nil)
	if !a.cfg.Tenants { // a tenant is then only metadata
		ctx = tenancy.Replace(ctx, "")
	}
	if err := history.CheckArguments(dir, version, tenancy.From(ctx)); err != nil {
		return 0, err
	}
	store, err := a.openStore(ctx)
	if err != nil {
		return 0, err
	}
	pool, _, err := a.connect(ctx)
	if err != nil {
		return 0, err
	}
	defer pool.Close()
	export := history.Export{
		Store: store, Pool: pool, Schema: a.cfg.Schema, Logger: a.cfg.Logger,
		Sources: a.wiring.EventSources(more), Dir: dir, Version: version,
	}
	if written, err = export.Run(ctx); err != nil {
		err = fmt.Errorf("%q: %w", dir, err)
	}
	return written, err
}
