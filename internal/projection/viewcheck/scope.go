package viewcheck

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// The scopes of a rebuild, from narrow to wide. They are stored in the columns scope and rebuilt.
const (
	OneStream  = "stream"
	OneTenant  = "tenant"
	Everything = "everything"
)

// Nothing is stored in the column rebuilt of a request that was cancelled.
const Nothing = "nothing"

// scope is a set of rows, with the streams whose events can change them.
type scope struct {
	width string
	// streams is nil if the rows depend on all events of the view's source.
	streams *eventlog.Selection
	// keysSQL selects the key columns of the rows. For [OneTenant], the events add the keys that have no row.
	keysSQL string
	args    []any
	// repairs is the key that an operator has typed, if the scope has only its row.
	repairs *string
	// tenant is that of the repaired row, if streams is nil.
	tenant string
}

// narrowest returns the narrowest scope that the view's declaration guarantees. A key function of the user's own could
// return anything, so only the built-in ones count.
func (w Worker) narrowest(ctx context.Context) (string, error) {
	lacksFold := slices.ContainsFunc(w.Build.Types, func(t string) bool { return !slices.Contains(w.Types, t) })
	byStream := !lacksFold && (w.Keys.all(StreamID) || w.Keys.all(StreamName))
	if !byStream && !w.Table.PerTenant() {
		return Everything, nil
	}
	switch own, err := w.readsLog(ctx); {
	case err != nil || !own:
		return Everything, err
	case byStream:
		return OneStream, nil
	}
	return OneTenant, nil
}

// readsLog reports whether the view applies the log of its own store, in which streams can be looked up. A topic has
// other messages.
func (w Worker) readsLog(ctx context.Context) (bool, error) {
	if w.Build.IsInline() {
		return true, nil
	}
	var source string
	err := w.Pool.Work.QueryRow(ctx, w.sql(`
SELECT c.source FROM (`+registry.InputSQL+`) c, `+eventlog.LatestSQL("e.position", "$3", "1")+` e`),
		w.Build.Name, w.Build.Version, w.Build.Checkpoint).Scan(&source)
	if errors.Is(err, pgx.ErrNoRows) { // the view has applied none of the log's events
		return false, nil
	}
	return err == nil && source == "", err
}

// streamScope returns the narrowest scope that has all rows that the events of the stored streams can change.
func (w Worker) streamScope(ctx context.Context, streams []string) (scope, error) {
	width, err := w.narrowest(ctx)
	if err != nil || width == Everything {
		return scope{width: Everything}, err
	}
	var tenants, keys, stored []string
	for _, name := range streams {
		category, id, _ := strings.Cut(name, "-")
		var tenant string
		if w.Table.PerTenant() {
			tenant = tenancy.OfKey(name)
		}
		if w.Table.PerTenant() && tenant == "" {
			return scope{width: Everything}, nil
		}
		key := tenancy.Trim(tenant, id)
		if w.Keys.all(StreamName) {
			key = category + "-" + key
		}
		tenants = append(tenants, tenant)
		keys = append(keys, key)
		stored = append(stored, w.Keys.Stored(tenant, key))
	}
	switch {
	case width == OneTenant:
		return w.rowsOfTenants(tenants), nil
	case w.Table.PerTenant():
		return scope{width: width, streams: w.streamsOfKeys(stored), keysSQL: "SELECT * FROM unnest($1::text[], $2::text[])", args: []any{tenants, keys}}, nil
	}
	return scope{width: width, streams: w.streamsOfKeys(stored), keysSQL: "SELECT unnest($1::text[])", args: []any{keys}}, nil
}

// tenantScope returns the narrowest scope that has all rows that the events of a tenant can change.
func (w Worker) tenantScope(ctx context.Context, tenant string) (scope, error) {
	width, err := w.narrowest(ctx)
	if err != nil || width == Everything || !w.Table.PerTenant() {
		return scope{width: Everything}, err
	}
	return w.rowsOfTenants([]string{tenant}), nil
}

// keyScope returns the scope of one row, whose key is written as in a [Report].
func (w Worker) keyScope(ctx context.Context, key string) (scope, error) {
	s := scope{keysSQL: w.Table.parseSQL(), args: []any{key}, repairs: &key}
	var columns []json.RawMessage
	if n := len(w.Table.Keys); n > 1 && (json.Unmarshal([]byte(key), &columns) != nil || len(columns) != n) {
		return s, w.Table.badKey(key, nil)
	}
	var first, last string
	if err := w.Pool.Work.QueryRow(ctx, w.Table.outerKeysSQL(), key).Scan(&first, &last); err != nil {
		return s, w.Table.badKey(key, err)
	}
	var tenant string
	if w.Table.PerTenant() {
		tenant = first
	}
	width, err := w.narrowest(ctx)
	switch width {
	case OneStream:
		s.streams = w.streamsOfKeys([]string{w.Keys.Stored(tenant, last)})
	case OneTenant:
		s.streams = new(eventlog.OfTenants([]string{tenant}))
	default:
		s.tenant = tenant
	}
	return s, err
}

// badKey explains how to write a key. It replaces a cause that is nil, or PostgreSQL's refusal of a value.
func (t Table) badKey(key string, cause error) error {
	const dataException = "22"
	if failure, ok := errors.AsType[*pgconn.PgError](cause); cause == nil || ok && strings.HasPrefix(failure.Code, dataException) {
		cause = fmt.Errorf("does not fit the key columns (%s)", join(t.Keys, func(_ int, c *mapping.Column) string { return c.Name + " " + c.Transport }))
	}
	remedy := "write it as verify reports it, a composite key as a JSON array"
	if t.PerTenant() {
		remedy += " that starts with the tenant; the CLI also takes --tenant NAME"
	}
	return fmt.Errorf("key %q: %w: %s", key, cause, remedy)
}

func (w Worker) rowsOfTenants(tenants []string) scope {
	tenants = slices.Compact(slices.Sorted(slices.Values(tenants)))
	return scope{width: OneTenant, streams: new(eventlog.OfTenants(tenants)), keysSQL: w.Table.tenantKeysSQL(), args: []any{tenants}}
}

// streamsOfKeys selects the streams of the rows whose keys have these results of [Keys.Stored]. With [StreamID], the
// streams of all categories that have an ID share its row.
func (w Worker) streamsOfKeys(stored []string) *eventlog.Selection {
	if w.Keys.all(StreamName) {
		return new(eventlog.Named(stored))
	}
	return new(eventlog.WithIDs(stored))
}
