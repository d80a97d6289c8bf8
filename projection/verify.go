package projection

import (
	"cmp"
	"context"
	"hash/maphash"
	"maps"
	"reflect"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/replaycheck"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/projection/wire"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// verifyMemory limits the bytes of rows that a verification or a rebuild with a scope holds in memory.
const verifyMemory = 64 << 20

// runCheck runs one requested verification, repair or rebuild with a scope. serve chooses among them.
func (s *supervisor) runCheck(ctx context.Context, b versions.Build, serve func(viewcheck.Worker, context.Context) error) error {
	d := s.definitionOf(b)
	view, ok := d.applier.(*compiled)
	// A replica that lacks one of the version's folds may be unable to verify it. Such a replica waits first, so that a
	// replica with newer code can claim the verification.
	lacksFold := slices.ContainsFunc(b.Types, func(t string) bool { return !slices.Contains(d.types, t) })
	if !ok || lacksFold && !backoff.Sleep(ctx, 2*idlePoll) {
		return nil
	}
	worker := view.checker(s.conns, s.source, b)
	return serve(worker, ctx)
}

func (c *compiled) checker(pool *service.Pool, src consumer.Source, b versions.Build) viewcheck.Worker {
	c = c.bound(b, nil)
	c.table.SkipEqualRows()
	t := viewcheck.Table{Table: c.table, Stored: c.table.Quoted}
	seed := maphash.MakeSeed()
	expected := c
	if src != nil { // a rehearsal has no source, and predicts the rows that this code would store
		expected = c.unchecked()
	}
	return viewcheck.Worker{
		Pool: pool, Source: src, Build: b, Types: c.names, Keys: c.keyKinds(), Table: t, Merges: c.merges, Memory: verifyMemory,
		NewRows: func() viewcheck.Rows { return &replayedRows{c: expected, seed: seed, rows: map[rowKey]any{}} },
		NewPart: func(from, to uint64, memory int) viewcheck.Part { return c.newPart(seed, from, to, memory) },
	}
}

// replayedRows holds the rows that a verification recomputes from the log. It implements [viewcheck.Rows].
type replayedRows struct {
	c        *compiled
	seed     maphash.Seed
	selected func(rowKey) bool
	rows     map[rowKey]any // each is a *S
	// origins and mayBeLate are nil without TrackOrder.
	origins   map[rowKey]rowOrigin
	mayBeLate func(partitionKey string) bool
}

// rowOrigin describes the partition keys of a row's events.
type rowOrigin struct {
	first         uint64 // a hash
	several, late bool
}

func (o rowOrigin) isUnordered() bool { return o.several && o.late }

func (r *replayedRows) TrackOrder(mayBeLate func(string) bool) {
	r.origins = map[rowKey]rowOrigin{}
	r.mayBeLate = mayBeLate
}

func (r *replayedRows) noteOrigin(k rowKey, e *eventstore.RecordedEvent) {
	hash := maphash.String(r.seed, e.PartitionKey)
	o, known := r.origins[k]
	if !known {
		o.first = hash
	}
	o.several = o.several || o.first != hash
	o.late = o.late || r.mayBeLate(e.PartitionKey)
	r.origins[k] = o
}

func (r *replayedRows) SelectHashes(from, to uint64) {
	r.selected = func(k rowKey) bool {
		hash := maphash.Comparable(r.seed, k) % viewcheck.Hashes
		return from <= hash && hash < to
	}
	maps.DeleteFunc(r.rows, func(k rowKey, _ any) bool { return !r.selected(k) })
	maps.DeleteFunc(r.origins, func(k rowKey, _ rowOrigin) bool { return !r.selected(k) })
}

func (r *replayedRows) Fold(events []eventstore.RecordedEvent) error {
	return r.c.replay(events, r.rows, func(k rowKey, e *eventstore.RecordedEvent) bool {
		selected := r.selected(k)
		if selected && r.origins != nil {
			r.noteOrigin(k, e)
		}
		return selected
	})
}

func (r *replayedRows) Len() int { return max(len(r.rows), len(r.origins)) }

func (r *replayedRows) Encode(size int, f func(viewcheck.Chunk) error) error {
	r.c.settle(r.rows)
	for keys := range slices.Chunk(slices.Collect(maps.Keys(r.rows)), size) {
		p := viewPlan{c: r.c, keys: keys, rows: make([]row, len(keys))}
		for i, k := range keys {
			p.rows[i].state = r.rows[k]
		}
		columns, _, err := r.c.table.Keys.Args(len(keys), p.keyAt)
		if err != nil {
			return err
		}
		values, _, err := r.c.table.Values.Args(len(keys), p.stateAt)
		if err == nil {
			err = f(viewcheck.Chunk{
				Columns:   append(columns, values...),
				Unordered: func(i int) bool { return r.origins[keys[i]].isUnordered() },
				ReadDifferently: func(ctx context.Context, tx pgx.Tx, rows []int) ([]int, error) {
					return r.readDifferently(ctx, tx, keys, rows)
				},
			})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// readDifferently returns the indexes of those keys whose stored row does not decode to the replayed one.
func (r *replayedRows) readDifferently(ctx context.Context, tx pgx.Tx, all []rowKey, indexes []int) ([]int, error) {
	keys := make([]rowKey, len(indexes))
	for n, i := range indexes {
		keys[n] = all[i]
	}
	stored := map[rowKey]any{}
	err := r.c.readRows(ctx, tx, keys, stored)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(indexes, func(i int) bool {
		got, ok := stored[all[i]]
		if !ok {
			got = reflect.New(r.c.view.stateType()).Interface()
		}
		return r.c.sameState(got, r.rows[all[i]])
	}), nil
}

func (c *compiled) sameState(a, b any) bool { return c.table.SameState(valueAt(a), valueAt(b)) }

// Extra calls report for each selected key that is in the table but was not produced by the replay. It also reports
// keys that cannot be decoded.
func (r *replayedRows) Extra(keys pgx.Rows, report func(key string, unordered bool)) error {
	var text string
	cells, targets := r.c.table.Keys.Cells()
	_, err := pgx.ForEachRow(keys, append(targets, &text), func() error {
		key, err := r.c.restoreKey(cells)
		if _, expected := r.rows[key]; r.selected(key) && (err != nil || !expected) {
			report(text, r.origins[key].isUnordered())
		}
		return nil
	})
	return err
}

// Inspect describes a definition so that an App can check it for findings.
func (internals) Inspect(p Definition) (s viewcheck.Subject, err error) {
	all, err := define([]Definition{p})
	if err != nil {
		return s, err
	}
	d := all[0]
	if d.subject != nil {
		s = d.subject()
	}
	s.Ref, s.Types, s.Personal = registry.Ref(d.ref), d.types, d.erasure == versions.EraseByRebuild
	s.Replace, s.Ask = d.replace, d.ask
	s.Declared = func(tenants bool) versions.Build {
		stored, _ := d.in(tenants) // Install reports the error
		return cmp.Or(stored, d).declared()
	}
	s.Fold.Subject = replaycheck.Subject{Kind: "projection", Name: s.Ref.Name}
	s.Fold.Catalog = p.Catalog()
	s.Erasure = d.erasure
	return s, nil
}

// subject describes the view for package viewcheck: its table, its kinds of keys and how to sample its rows.
func (c *compiled) subject() viewcheck.Subject {
	s := viewcheck.Subject{Table: c.table.Quoted, Keys: c.keyKinds(), SharedIDs: c.view.sharedIDs, Lossy: c.table.Lossy()}
	s.Fold.Start = c.startReplay
	s.NewWorker = func(b versions.Build) viewcheck.Worker { return c.checker(nil, nil, b) }
	s.NewSample = func() viewcheck.Sample {
		sample := &viewSample{view: c, kinds: s.Keys, stored: map[rowKey]any{}}
		sample.replayedRows = replayedRows{c: c.unchecked(), seed: maphash.MakeSeed(), rows: map[rowKey]any{}}
		sample.TrackOrder(func(string) bool { return false })
		return sample
	}
	return s
}

// viewSample implements [viewcheck.Sample].
type viewSample struct {
	replayedRows
	view   *compiled
	kinds  viewcheck.Keys
	keys   []rowKey
	stored map[rowKey]any
}

func (s *viewSample) Load(ctx context.Context, tx pgx.Tx, first []eventstore.RecordedEvent) error {
	tenants, err := tenantsql.HasTenants(ctx, tx, s.view.view.ConsumerRef().Store)
	if err != nil {
		return err
	}
	c := s.view.in(tenants)
	keys, err := c.sampleKeys(ctx, tx, first)
	if err != nil {
		return err
	}
	chosen := map[rowKey]bool{}
	s.selected = func(k rowKey) bool { return chosen[k] }
	for _, k := range keys {
		if !chosen[k] {
			s.keys, chosen[k] = append(s.keys, k), true
		}
	}
	return c.readRows(ctx, tx, s.keys, s.stored)
}

func (s *viewSample) Keys() (keys []string) {
	for _, k := range s.keys {
		keys = append(keys, s.kinds.Stored(k.tenant, k.key))
	}
	return keys
}

func (s *viewSample) Compare() (all []viewcheck.Comparison) {
	lossy := s.view.settle(s.rows)
	for _, k := range s.keys {
		got, stored := s.stored[k]
		want, expected := s.rows[k]
		same := stored == expected && (!stored || s.view.sameState(got, want))
		all = append(all, viewcheck.Comparison{Key: s.kinds.Stored(k.tenant, k.key), Different: !same, Lossy: lossy, Shared: s.origins[k].several})
	}
	return all
}

func (c *compiled) keyKinds() viewcheck.Keys {
	keys := viewcheck.Keys{}
	for _, f := range c.view.folds {
		kind := f.kind
		if kind != viewcheck.StreamName && !viewcheck.ReturnsID(f.keyOfStream(c.view.keyType())) {
			kind = viewcheck.OtherKey
		}
		name, _ := inner.Of(c.catalog).TypeName(f.event)
		keys.AddIn(f.category, kind, c.catalog.StoredTypes(name)...)
	}
	return keys
}

func (c *compiled) newMergeGuard() *viewcheck.MergeGuard {
	keys := viewcheck.Keys{}
	for _, f := range c.view.folds {
		if f.kind == viewcheck.StreamID && !c.view.sharedIDs {
			name, _ := inner.Of(c.catalog).TypeName(f.event)
			keys.AddIn(f.category, f.kind, c.catalog.StoredTypes(name)...)
		}
	}
	return viewcheck.NewMergeGuard(keys)
}

// sampleKeys selects the rows to compare with a replay: those of the first events, and those with the lowest and
// highest keys.
func (c *compiled) sampleKeys(ctx context.Context, tx pgx.Tx, first []eventstore.RecordedEvent) ([]rowKey, error) {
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
func (c *compiled) readRows(ctx context.Context, tx pgx.Tx, keys []rowKey, into map[rowKey]any) (err error) {
	p, b := &viewPlan{c: c, keys: keys, rows: c.newRows(len(keys))}, &pgx.Batch{}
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

// HandlerTypes returns the stored event types for which a [runner] calls the handlers of p. Such handlers can send
// messages and commands. The result is nil for a [View], an inline projection or an invalid definition.
func (internals) HandlerTypes(p Definition) []string {
	if d, err := p.define(); err == nil && d.table == nil && !d.inline {
		return slices.Clone(d.types)
	}
	return nil
}
