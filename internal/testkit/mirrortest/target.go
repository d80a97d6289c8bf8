// Package mirrortest provides a target for the mirrors of tests.
package mirrortest

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"sync"

	"github.com/daybook-go/daybook/projection"
)

// Target keeps rows in memory by their ID, as a search index does. The zero value is ready, and safe for concurrent use.
type Target[K comparable, S any] struct {
	mu     sync.Mutex
	before func(context.Context, []projection.Change[K, S]) error
	rows   map[string]projection.Change[K, S]
	// revisions outlast deletions.
	revisions map[string]int64
	deletions int
	faults    []string
}

// Before sets a function that sees each batch first. If it fails, nothing is applied. It may be nil.
func (t *Target[K, S]) Before(f func(context.Context, []projection.Change[K, S]) error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.before = f
}

// Fail makes every call return err, or succeed if that is nil.
func (t *Target[K, S]) Fail(err error) {
	t.Before(func(context.Context, []projection.Change[K, S]) error { return err })
}

var idForm = regexp.MustCompile(`^[0-9a-f]{32}$`)

// Apply is the function of a mirror.
func (t *Target[K, S]) Apply(ctx context.Context, batch []projection.Change[K, S]) error {
	t.mu.Lock()
	before := t.before
	t.mu.Unlock()
	if before != nil {
		if err := before(ctx, batch); err != nil {
			return err
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.rows == nil {
		t.rows = map[string]projection.Change[K, S]{}
		t.revisions = map[string]int64{}
	}
	if len(batch) == 0 || len(batch) > 500 {
		t.faults = append(t.faults, fmt.Sprintf("a batch had %d rows", len(batch)))
	}
	for _, c := range batch {
		if !idForm.MatchString(c.ID) || c.Revision <= t.revisions[c.ID] {
			t.faults = append(t.faults, fmt.Sprintf("row %q got revision %d after %d", c.ID, c.Revision, t.revisions[c.ID]))
		}
		t.revisions[c.ID] = c.Revision
		if !c.Deleted {
			t.rows[c.ID] = c
		} else if _, had := t.rows[c.ID]; had {
			t.deletions++
			delete(t.rows, c.ID)
		}
	}
	return nil
}

// Rows returns the rows of a tenant.
func (t *Target[K, S]) Rows(tenant string) map[K]S {
	t.mu.Lock()
	defer t.mu.Unlock()
	rows := map[K]S{}
	for _, c := range t.rows {
		if c.Tenant != tenant {
			continue
		}
		if _, twice := rows[c.Key]; twice {
			t.faults = append(t.faults, fmt.Sprintf("key %v has two IDs", c.Key))
		}
		rows[c.Key] = c.State
	}
	return rows
}

// Clear removes all rows.
func (t *Target[K, S]) Clear() {
	t.mu.Lock()
	defer t.mu.Unlock()
	clear(t.rows)
}

// Deletions counts the rows that the mirror has removed.
func (t *Target[K, S]) Deletions() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.deletions
}

// Faults describes the batches that have broken a rule of mirrors. A call that outlasts its lease can cause one.
func (t *Target[K, S]) Faults() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.faults)
}
