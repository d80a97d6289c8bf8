package pgstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"reflect"
	"testing/fstest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/migrator"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	inventory "github.com/daybook-go/daybook/internal/store/schema"
	"github.com/daybook-go/daybook/internal/store/tagsql"
)

// Statements returns every statement of a store, keyed by field name. It uses reflection so that tests cover new
// statements automatically.
func Statements(schema string) map[string]string {
	all := map[string]string{}
	var walk func(name string, v reflect.Value)
	walk = func(name string, v reflect.Value) {
		if v = reflect.Indirect(v); v.Kind() == reflect.Struct {
			for i := range v.NumField() {
				walk(name+"."+v.Type().Field(i).Name, v.Field(i))
			}
		} else if v.Kind() == reflect.String && v.String() != "" {
			all[name[1:]] = v.String()
			if bounded := eventlog.Bound(v.String(), 10_000_001); bounded != v.String() {
				all[name[1:]+" with a bound"] = bounded
			}
		}
	}
	sql := newStatements(schema)
	sql.tags = tagsql.New(schema, nil)
	walk("", reflect.ValueOf(sql))
	return all
}

// Expand replaces the schema placeholders in sql.
func Expand(sql, schema string) string { return migrator.Expand(sql, schema) }

// Latest returns the number of the last migration.
func Latest() int { return inventory.Version }

// Pool returns the store's own pool.
func (s *Store) Pool() *pgxpool.Pool { return s.pool.Pool }

// Listening reports whether the store is listening for notifications.
func (s *Store) Listening() bool { return s.tail.Demands.Listening() }

// HeadSteps reads the safe head and then a page in tx. It calls between after the first read, to simulate commits
// between two statements of a pipeline.
func (s *Store) HeadSteps(ctx context.Context, tx pgx.Tx, after int64, between func()) (safe int64, events []eventstore.RecordedEvent, err error) {
	known := s.head.highest.Load()
	var got headReading
	p := newPipeline()
	s.queueHead(p, known, &got)
	if err := p.sendUnnamed(ctx, tx.Conn()); err != nil {
		return 0, nil, err
	}
	if between != nil {
		between()
	}
	var page eventPage
	p = newPipeline()
	s.queuePage(p, after, after+window, eventstore.Filter{}, logPage, 0, &page)
	if err := p.sendUnnamed(ctx, tx.Conn()); err != nil {
		return 0, nil, err
	}
	if got.safe != nil {
		safe = *got.safe
	}
	return safe, page.events, nil
}

// FirstReading finds the end of the log in tx, as New does.
func (s *Store) FirstReading(ctx context.Context, tx pgx.Tx) error {
	var drawn int64
	if err := tx.QueryRow(ctx, s.sql.lastDrawn).Scan(&drawn); err != nil {
		return err
	}
	var got headReading
	p := newPipeline()
	s.queueHead(p, max(drawn-startDistance, 0), &got)
	return p.sendUnnamed(ctx, tx.Conn())
}

// Poll returns the poll interval of the last wait.
func (l *Log) Poll() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.poll
}

// PostponePoll makes the waits at a position last an hour, unless they are woken.
func (l *Log) PostponePoll(after eventstore.Position) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.after = after
	l.poll = time.Hour
	l.due = time.Now().Add(l.poll)
	l.expired = false
}

// HealthWithin is Health with a custom limit on how long the safe head may be held.
func (s *Store) HealthWithin(ctx context.Context, limit time.Duration) eventstore.Health {
	return s.health(ctx, limit)
}

// WatchHead runs the task of Run that logs blockers, with a custom interval and limit.
func (s *Store) WatchHead(ctx context.Context, every, limit time.Duration) error {
	return s.watchHead(ctx, every, limit)
}

// OutboxPage reads the safe head and an outbox page in tx.
func (s *Store) OutboxPage(ctx context.Context, tx pgx.Tx, q protocol.OutboxQuery) (protocol.OutboxPage, error) {
	r := outboxRead{query: q, after: q.After.Ordinal(), end: q.After.Ordinal() + window}
	var got headReading
	p := newPipeline()
	p.add(s.sql.outboxSettings, nil, "0")
	s.queueHead(p, s.head.highest.Load(), &got)
	r.queue(p, s)
	if err := p.sendUnnamed(ctx, tx.Conn()); err != nil {
		return protocol.OutboxPage{}, err
	}
	r.page.Through = eventstore.PositionAt(r.through)
	return r.page, nil
}

func migrations() []migrator.Migration {
	return migrator.Parse(os.DirFS("../../../eventstore/postgres"))
}

func runMigrations(ctx context.Context, pool *pgxpool.Pool, cfg postgres.MigrateConfig, list []migrator.Migration) error {
	settings := migrator.Settings{
		Schema: cmp.Or(cfg.Schema, pgsql.DefaultSchema), Partitions: cmp.Or(cfg.Partitions, eventstore.DefaultPartitions), RangeSize: cmp.Or(cfg.RangeSize, 10_000_000),
	}
	return migrator.Run(ctx, pool, list, settings, cmp.Or(cfg.Logger, slog.Default()))
}

// MigrateTo applies the migrations up to version, as an earlier release would.
func MigrateTo(ctx context.Context, pool *pgxpool.Pool, cfg postgres.MigrateConfig, version int) error {
	return runMigrations(ctx, pool, cfg, migrations()[:version])
}

// MigrateWith applies one more migration than this release has.
func MigrateWith(ctx context.Context, pool *pgxpool.Pool, sql string) error {
	files := fstest.MapFS{fmt.Sprintf("migrations/%03d_future.sql", inventory.Version+1): {Data: []byte(sql)}}
	for _, m := range migrations() {
		files["migrations/"+m.Name+".sql"] = &fstest.MapFile{}
	}
	return runMigrations(ctx, pool, postgres.MigrateConfig{}, migrator.Parse(files)[inventory.Version:])
}

// MigrationLocks returns the tables that are locked ahead of a migration: against all access, and against writes.
func MigrationLocks(version int) (noAccess, noWrites []string) {
	return migrator.Locks(migrations()[version-1 : version])
}

// TurnOutcomes runs the task of Run that removes expired idempotency keys.
func (s *Store) TurnOutcomes(ctx context.Context) error { return s.rotateOutcomes(ctx) }

// HashRequest returns the hash that is stored for the claim's request.
func (s *Store) HashRequest(claim eventstore.Claim) []byte {
	return keydetail.Hash(s.secret, claim.Scope, claim.Key, claim.Request)
}

// Serves returns an error unless the schema is compatible with a program built for the given schema version.
func Serves(ctx context.Context, pool *pgxpool.Pool, schema string, version int) error {
	have, err := migrator.Version(ctx, pool, schema)
	if err != nil {
		return err
	}
	return checkVersion(ctx, pool, schema, have, version)
}

// SetIdleLimit sets how long the store's transactions may be idle in a hook or in WithStreamsLocked.
func (s *Store) SetIdleLimit(d time.Duration) { s.idleLimit = d }

// SlotsSQL lists the replication slots that retain more than $1 bytes of WAL.
const SlotsSQL = eventlog.SlotsSQL

// GroupAlways makes even a lone append join a group, and runs one group at a time.
func (s *Store) GroupAlways() { s.group.Threshold, s.group.Workers = 0, 1 }

// WatchGroups calls before ahead of each group, and after with the number of appends that it committed.
func (s *Store) WatchGroups(before func(), after func(committed int)) {
	commit := s.group.Commit
	s.group.Commit = func(take func() (context.Context, []*plan)) ([]bool, error) {
		before()
		committed, err := commit(take)
		n := 0
		for _, ok := range committed {
			if ok {
				n++
			}
		}
		after(n)
		return committed, err
	}
}

// WaitingForGroup returns the number of queued appends.
func (s *Store) WaitingForGroup() int { return s.group.Waiting() }

// HasGroupCommit reports whether appends can share transactions.
func (s *Store) HasGroupCommit() bool { return s.group != nil }

// KeyLock returns the advisory lock of an idempotency key.
var KeyLock = (*Store).keyLock

// WakeUps returns how often readers have been woken.
func (s *Store) WakeUps() uint64 { return s.wake.Generation() }

// QueryEachWay returns the value of sql through QueryRow, Query, a batch and a pipeline.
func (s *Store) QueryEachWay(ctx context.Context, sql string) (got [4]string, err error) {
	into := func(i int) func(pgx.Rows) error {
		return func(rows pgx.Rows) (err error) {
			got[i], err = pgx.CollectExactlyOneRow(rows, pgx.RowTo[string])
			return err
		}
	}
	b, p := &pgx.Batch{}, newPipeline()
	b.Queue(sql).Query(into(2))
	p.add(sql, into(3))
	rows, _ := s.pool.Query(ctx, sql)
	err = errors.Join(into(1)(rows), s.pool.QueryRow(ctx, sql).Scan(&got[0]), s.pool.SendBatch(ctx, b).Close(), s.run(ctx, p))
	return got, err
}
