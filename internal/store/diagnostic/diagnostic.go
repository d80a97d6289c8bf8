// Package diagnostic lets statements do without the statistics views and functions that a server refuses. Hosted servers
// lack some of them, and administrators revoke others.
package diagnostic

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Remedy says what to do about a refusal.
const Remedy = "Grant access to this role if the host allows it."

// retryAfter is how long a refusal is remembered. Each attempt leaves an error in the server's log.
const retryAfter = 10 * time.Minute

// Sources remembers what one database refuses to one role. The zero value is ready, and safe for concurrent use.
type Sources struct{ latest atomic.Pointer[refusals] }

type refusals struct {
	sources []source
	found   time.Time
}

func (r *refusals) list() []source {
	if r == nil {
		return nil
	}
	return r.sources
}

func (r *refusals) isOld() bool { return len(r.list()) > 0 && time.Since(r.found) > retryAfter }

// Probe finds the refused sources. It takes one statement unless there is a new one. A transaction stays usable.
func (s *Sources) Probe(ctx context.Context, db pgsql.DB) error {
	if known := s.latest.Load(); !known.isOld() {
		var probes []string
		for _, c := range sources {
			if !slices.Contains(known.list(), c) {
				probes = append(probes, c.probe)
			}
		}
		if err := evaluate(ctx, db, strings.Join(probes, ", ")); !pgsql.IsRefusal(err) {
			return err
		}
	}
	now := &refusals{found: time.Now()}
	for _, c := range sources {
		if err := evaluate(ctx, db, c.probe); pgsql.IsRefusal(err) {
			now.sources = append(now.sources, c)
		} else if err != nil {
			return err
		}
	}
	s.latest.Store(now)
	return nil
}

func evaluate(ctx context.Context, db pgsql.DB, expressions string) error {
	run := func(db pgsql.DB) error {
		_, err := db.Exec(ctx, "SELECT "+expressions)
		return err
	}
	if tx, ok := db.(pgx.Tx); ok {
		return pgx.BeginFunc(ctx, tx, func(savepoint pgx.Tx) error { return run(savepoint) })
	}
	return run(db)
}

// Try calls f, and again if it has met a new refusal. f passes its statements through [Sources.Adapt]. db must not be a
// transaction.
func (s *Sources) Try(ctx context.Context, db pgsql.DB, f func() error) error {
	if s.latest.Load().isOld() {
		_ = s.Probe(ctx, db) // f meets a failing database itself
	}
	before := s.latest.Load()
	err := f()
	if pgsql.IsRefusal(err) && s.Probe(ctx, db) == nil && s.latest.Load() != before {
		return f()
	}
	return err
}

// Adapt replaces each refused source in sql with its stand-in. sql must give each view an alias.
func (s *Sources) Adapt(sql string) string {
	for _, c := range s.latest.Load().list() {
		if c.standIn != "" && strings.Contains(sql, c.name) {
			sql = c.use().ReplaceAllLiteralString(sql, c.standIn)
		}
	}
	return sql
}

// Refuses reports whether the latest probe found the view or function of that name refused.
func (s *Sources) Refuses(name string) bool {
	return slices.ContainsFunc(s.latest.Load().list(), func(c source) bool { return c.name == name })
}

// Summary names the refused sources and what is therefore off, in one sentence. It is empty if none is refused.
func (s *Sources) Summary() string {
	var names, effects []string
	for _, c := range s.latest.Load().list() {
		names = append(names, c.name)
		if !slices.Contains(effects, c.effect) {
			effects = append(effects, c.effect)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("The server refuses %s, so %s.", strings.Join(names, ", "), strings.Join(effects, "; "))
}
