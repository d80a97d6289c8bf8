package projection

import (
	"context"
	"reflect"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/registry"
	"github.com/daybook-go/daybook/internal/versions"
	"github.com/daybook-go/daybook/internal/viewcheck"
	"github.com/daybook-go/daybook/internal/wire"
)

// Inspect describes a definition for the findings of an App. Its result has an internal type.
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

func (c *compiled[K, S]) subject() viewcheck.Subject {
	s := viewcheck.Subject{Table: c.table.quoted, Keys: viewcheck.Keys{}, NewSample: func() viewcheck.Sample {
		return &sample[K, S]{viewPlan: viewPlan[K, S]{c: c, index: map[K]int{}}, replayed: map[K]S{}}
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

// sample implements [viewcheck.Sample]. Its plan holds the stored rows.
type sample[K comparable, S any] struct {
	viewPlan[K, S]
	replayed map[K]S
	origins  []viewcheck.Origin // by key
}

// Load implements [viewcheck.Sample].
func (s *sample[K, S]) Load(ctx context.Context, tx pgx.Tx, first []eventstore.RecordedEvent) error {
	early, err := s.c.plan(first)
	if err != nil {
		return err
	}
	t, keys := s.c.table, early.keys[:min(len(early.keys), viewcheck.SampleRows)]
	terms, _ := t.ordering("", nil, false)
	for _, descending := range []bool{false, true} {
		cells, targets := cellsFor(t.keys)
		rows, _ := tx.Query(ctx, t.scan+(&wire.Paging{Terms: terms, Descending: descending}).OrderBy()+" LIMIT $1", viewcheck.SampleRows)
		if _, err := pgx.ForEachRow(rows, append(targets, make([]any, len(t.values))...), func() error {
			key, err := s.c.restoreKey(cells)
			keys = append(keys, key)
			return err
		}); err != nil {
			return err
		}
	}
	for _, key := range keys {
		if _, ok := s.index[key]; !ok {
			s.index[key], s.keys = len(s.keys), append(s.keys, key)
		}
	}
	s.rows, s.origins = make([]row[S], len(s.keys)), make([]viewcheck.Origin, len(s.keys))
	if s.args, _, err = collectAll(t.keys, len(s.keys), s.keyAt); err != nil {
		return err
	}
	b := &pgx.Batch{}
	s.viewPlan.Load(b)
	return tx.SendBatch(ctx, b).Close()
}

// Keys implements [viewcheck.Sample].
func (s *sample[K, S]) Keys() []string {
	keys, _ := any(s.keys).([]string)
	return keys
}

// Fold implements [viewcheck.Sample].
func (s *sample[K, S]) Fold(events []eventstore.RecordedEvent) error {
	return s.c.replay(events, s.replayed, func(key K, e *eventstore.RecordedEvent) bool {
		i, chosen := s.index[key]
		if chosen {
			s.origins[i].Add(e.PartitionKey)
		}
		return chosen
	})
}

// Compare implements [viewcheck.Sample].
func (s *sample[K, S]) Compare() (all []viewcheck.Comparison) {
	for i, key := range s.keys {
		text, _ := any(key).(string)
		state, exists := s.replayed[key]
		same := exists == s.rows[i].stored && (!exists || sameValues(s.c.table.values, reflect.ValueOf(&state).Elem(), s.stateAt(i)))
		all = append(all, viewcheck.Comparison{Key: text, Different: !same, Shared: s.origins[i].Shared})
	}
	return all
}

// sameValues reports whether two values are equal, or would be stored alike.
func sameValues(parts []part, a, b reflect.Value) bool {
	stored := func(v reflect.Value) []byte {
		columns, _, err := encodeAll(parts, 1, func(int) reflect.Value { return v })
		if err != nil {
			return nil
		}
		return wire.CopyText(columns, 1)
	}
	return reflect.DeepEqual(a.Interface(), b.Interface()) || slices.Equal(stored(a), stored(b))
}
