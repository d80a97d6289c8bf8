// Package placement finds the shard of a tenant, and owns the tables shard, shard_members and placements.
//
// Each shard's table tenants decides whom it serves, so finding a tenant needs only that tenant's shard. The directory
// makes sure that a tenant is added to one shard, and moves to one shard at a time.
package placement

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// Cluster is a set of shards. Its fields must not change after the first use.
type Cluster struct {
	Pools  map[string]*pgxpool.Pool
	Schema string

	seen   atomic.Pointer[label] // the first label that was read; all others must be of its cluster
	slow   sync.Map              // the shards that Locate has stopped waiting for, until they answer again
	silent sync.Map              // the shards that have exceeded Timeout, until they answer again
	known  knownMoves
}

// label is a store's row in the table shard. It is zero for a store that is not a shard.
type label struct{ name, id, cluster, directory string }

// ErrNotJoined means that a store has no label.
var ErrNotJoined = errors.New("the store is not a shard yet: call Shards.Migrate")

// Names returns the names of the shards, sorted.
func (c *Cluster) Names() []string { return slices.Sorted(maps.Keys(c.Pools)) }

func (c *Cluster) sql(text string) string { return pgsql.Expand(text, c.Schema) }

// Blame adds the name of a shard to err, unless err is nil.
func Blame(shard string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("shard %q: %w", shard, err)
}

// Verify returns an error unless the pool of shard leads to the store of that name in this cluster.
func (c *Cluster) Verify(ctx context.Context, shard string) error {
	_, err := c.ask(ctx, shard, "")
	return err
}

// answer is the result of asking one shard for tenants.
type answer struct {
	label
	copies  []tenantsql.Copy
	state   string // of the first copy
	placed  string // the shard of the first tenant, if the answer comes from the directory
	settled bool   // the store is in the database that its epoch is for
}

var askSQL = `
SELECT s.name, s.id::text, s.cluster::text, s.directory, ` + tenantsql.CopiesSQL("$1::text[]") + `,
       coalesce((SELECT p.shard FROM {schema}.placements p WHERE p.tenant = ($1::text[])[1]), ''), ` + eventlog.SettledSQL + ` FROM {schema}.shard s`

// Timeout is how long a shard can take to answer before it counts as unavailable.
const Timeout = 5 * time.Second

// ask reads and checks the label of a shard, and reads its rows for tenant.
func (c *Cluster) ask(ctx context.Context, shard, tenant string) (answer, error) {
	a, err := c.askFor(ctx, shard, []string{tenant})
	if len(a.copies) > 0 {
		a.state = string(a.copies[0].State)
	}
	return a, err
}

func (c *Cluster) askFor(ctx context.Context, shard string, tenants []string) (a answer, _ error) {
	if c.Pools[shard] == nil {
		return a, fmt.Errorf("shard %q is not one of %q: check the name, or add its database", shard, c.Names())
	}
	err := c.scanRow(ctx, shard, askSQL, []any{tenants}, &a.name, &a.id, &a.cluster, &a.directory, &a.copies, &a.placed, &a.settled)
	switch {
	case errors.Is(err, pgx.ErrNoRows), pgsql.IsMissing(err):
		err = ErrNotJoined
	case err != nil:
	case a.name != shard:
		err = fmt.Errorf("its database is that of shard %q: correct the URLs; a shard cannot be renamed", a.name)
	case c.Pools[a.directory] == nil:
		err = fmt.Errorf("its directory is on shard %q, which is not one of %q: add that database", a.directory, c.Names())
	default:
		c.slow.Delete(shard)
		c.seen.CompareAndSwap(nil, &a.label)
		if first := c.seen.Load(); first.cluster != a.cluster {
			err = fmt.Errorf("it belongs to another set of shards than %q: correct the URLs", first.name)
		}
	}
	return a, Blame(shard, err)
}

// query calls read with a connection to shard. Once read has begun, only Timeout interrupts it, because a cancelled
// statement costs its connection.
func (c *Cluster) query(ctx context.Context, shard string, read func(context.Context, pgsql.DB) error) error {
	deadline := time.Now().Add(Timeout)
	waiting, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	conn, err := c.Pools[shard].Acquire(waiting)
	if err == nil {
		defer conn.Release()
		reading, cancel := context.WithDeadline(context.Background(), deadline)
		defer cancel()
		err = read(reading, conn)
	}
	if errors.Is(err, context.DeadlineExceeded) {
		if ctx.Err() == nil || !time.Now().Before(deadline) {
			c.silent.Store(shard, true)
		}
		return errSilent
	} else if !errors.Is(err, context.Canceled) {
		c.silent.Delete(shard)
	}
	return pgsql.MarkOwn(err)
}

// scanRow runs a query of one row on shard.
func (c *Cluster) scanRow(ctx context.Context, shard, sql string, args []any, dest ...any) error {
	return c.query(ctx, shard, func(ctx context.Context, db pgsql.DB) error {
		return db.QueryRow(ctx, c.sql(sql), args...).Scan(dest...)
	})
}

// Silent reports whether the latest query of a shard has exceeded [Timeout].
func (c *Cluster) Silent(shard string) bool {
	_, silent := c.silent.Load(shard)
	return silent
}

// Directory returns the shard that holds the directory, and its pool. The pool is nil until a method has reached a shard.
func (c *Cluster) Directory() (shard string, pool *pgxpool.Pool) {
	if first := c.seen.Load(); first != nil {
		return first.directory, c.Pools[first.directory]
	}
	return "", nil
}

// directory returns the name of the shard that holds the directory, after checking that it knows the store of shard.
func (c *Cluster) directory(ctx context.Context, shard string) (string, error) {
	a, err := c.ask(ctx, shard, "")
	if err != nil {
		return "", err
	}
	members, err := c.members(ctx, a.directory)
	if id, listed := members[shard]; err == nil && !listed {
		err = Blame(shard, ErrNotJoined)
	} else if err == nil && id != a.id {
		err = Blame(shard, errReplaced)
	}
	return a.directory, err
}

var errReplaced = errors.New("the directory knows another store by this name: correct the URL, or restore the shard from its backup")

// members returns the IDs of the cluster's shards by name.
func (c *Cluster) members(ctx context.Context, directory string) (members map[string]string, err error) {
	if err := c.Verify(ctx, directory); errors.Is(err, ErrNotJoined) {
		return nil, Blame(directory, errors.New("other shards expect the directory here, but this store has none: correct the URL, or restore the shard from its backup"))
	} else if err != nil {
		return nil, err
	}
	err = c.scanRow(ctx, directory, `SELECT jsonb_object_agg(m.name, m.id) FROM {schema}.shard_members m`, nil, &members)
	return members, Blame(directory, err)
}

// Missing returns the shards that the directory lists and c lacks. Another method must have reached a shard before.
func (c *Cluster) Missing(ctx context.Context) ([]string, error) {
	first := c.seen.Load()
	if first == nil {
		return nil, nil
	}
	members, err := c.members(ctx, first.directory)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(members)), func(name string) bool { return c.Pools[name] != nil }), err
}

// NameOf returns the name that a store has as a shard, or "" if it is not one.
func NameOf(ctx context.Context, db pgsql.DB, schema string) (name string, err error) {
	err = db.QueryRow(ctx, pgsql.Expand(`SELECT coalesce((SELECT s.name FROM {schema}.shard s), '')`, schema)).Scan(&name)
	return name, pgsql.MarkOwn(err)
}
