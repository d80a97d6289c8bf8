package projection

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/viewcheck"
	"github.com/daybook-go/daybook/internal/versions"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/projection/internal/wire"
)

// Inspect describes a definition so that an App can check it for findings. The result has an internal type;
// applications do not need this function.
func Inspect(p Definition) (s viewcheck.Subject, err error) {
	all, err := define([]Definition{p})
	if err != nil {
		return s, err
	}
	d := all[0]
	if d.subject != nil {
		s = d.subject()
	}
	s.Ref, s.Types, s.Personal = registry.Ref(d.ref), d.types, d.erasure == versions.EraseByRebuild
	return s, nil
}

// subject describes the view for package viewcheck: its table, its kinds of keys and how to sample its rows.
func (c *compiled[K, S]) subject() viewcheck.Subject {
	s := viewcheck.Subject{Table: c.table.Quoted, Keys: viewcheck.Keys{}, NewSample: func() viewcheck.Sample {
		same := c.table.Values.Same
		return &viewcheck.ViewSample[K, S]{Choose: c.sampleKeys, Read: c.readRows, Replay: c.replay, Same: same}
	}}
	for _, f := range c.view.Folds {
		kind := f.key
		if kind != viewcheck.StreamName && !viewcheck.ReturnsID(f.keyOf) {
			kind = viewcheck.OtherKey
		}
		name, _ := c.catalog.TypeName(f.event)
		s.Keys.Add(kind, c.catalog.StoredTypes(name)...)
	}
	return s
}

// sampleKeys selects the rows to compare with a replay: those of the first events, and those with the lowest and
// highest keys.
func (c *compiled[K, S]) sampleKeys(ctx context.Context, tx pgx.Tx, first []eventstore.RecordedEvent) ([]K, error) {
	early, err := c.plan(first)
	if err != nil {
		return nil, err
	}
	t, keys := c.table, early.keys[:min(len(early.keys), viewcheck.SampleRows)]
	terms, _ := t.Ordering("", nil, false)
	for _, descending := range []bool{false, true} {
		cells, targets := t.Keys.Cells()
		rows, _ := tx.Query(ctx, t.ScanSQL+(&wire.Paging{Terms: terms, Descending: descending}).OrderBy()+" LIMIT $1", viewcheck.SampleRows)
		if _, err := pgx.ForEachRow(rows, append(targets, make([]any, len(t.Values))...), func() error {
			key, err := c.restoreKey(cells)
			keys = append(keys, key)
			return err
		}); err != nil {
			return nil, err
		}
	}
	return keys, nil
}

// readRows adds the stored rows of keys to into.
func (c *compiled[K, S]) readRows(ctx context.Context, tx pgx.Tx, keys []K, into map[K]S) (err error) {
	p, b := &viewPlan[K, S]{c: c, keys: keys, rows: make([]row[S], len(keys))}, &pgx.Batch{}
	if p.args, _, err = c.table.Keys.Args(len(keys), p.keyAt); err != nil {
		return err
	}
	p.Load(b)
	err = tx.SendBatch(ctx, b).Close()
	for i, r := range p.rows {
		if r.stored {
			into[keys[i]] = r.state
		}
	}
	return err
}

// HandlerTypes returns the stored event types for which a [Runner] calls the handlers of p. Such handlers can send
// messages and commands. The result is nil for a [View], an inline projection or an invalid definition.
func HandlerTypes(p Definition) []string {
	if d, err := p.define(); err == nil && d.table == nil && !d.inline {
		return slices.Clone(d.types)
	}
	return nil
}
