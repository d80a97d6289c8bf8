package placement

import (
	"cmp"
	"context"
	"errors"
	"sync"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// Each calls f for all shards at once, and joins the errors.
func (c *Cluster) Each(f func(shard string) error) error {
	var wg sync.WaitGroup
	errs := make([]error, len(c.Pools))
	for i, shard := range c.Names() {
		wg.Go(func() { errs[i] = f(shard) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// Join calls migrate for every store that answers and has no other shard's label, and then makes the new stores shards.
// It needs the role that migrates.
//
// The first call needs all stores, because any of them may already have a directory. It puts the directory in the store
// that has tenants, or else in the first by name.
func (c *Cluster) Join(ctx context.Context, migrate func(shard string) error) error {
	var fresh sync.Map
	failed := c.Each(func(shard string) error {
		err := c.Verify(ctx, shard)
		if err != nil && !errors.Is(err, ErrNotJoined) {
			return err
		} else if err := migrate(shard); err != nil {
			return Blame(shard, pgsql.MarkOutage(err))
		}
		fresh.Store(shard, err != nil)
		return nil
	})
	if c.seen.Load() == nil {
		if failed != nil {
			return failed
		} else if err := c.found(ctx); err != nil {
			return err
		}
	}
	directory := c.seen.Load().directory
	members, err := c.members(ctx, directory)
	_, reported := fresh.Load(directory)
	reported = !reported
	errs := []error{failed}
	for _, shard := range c.Names() {
		if isNew, migrated := fresh.Load(shard); migrated && err == nil {
			errs = append(errs, c.enroll(ctx, shard, members[shard]))
		} else if isNew == true && reported {
			errs = append(errs, Blame(shard, errors.New("it cannot join without the directory: migrate again")))
		}
	}
	if !reported {
		errs = append(errs, err)
	}
	fresh.Range(func(shard, _ any) bool {
		errs = append(errs, c.markWatched(ctx, shard.(string)))
		return true
	})
	return errors.Join(errs...)
}

// found creates the directory.
func (c *Cluster) found(ctx context.Context) error {
	var first string
	for _, shard := range c.Names() {
		var used bool
		if err := c.Pools[shard].QueryRow(ctx, c.sql(usedSQL)).Scan(&used); err != nil {
			return Blame(shard, pgsql.MarkOwn(err))
		} else if used {
			first = cmp.Or(first, shard)
		}
	}
	first = cmp.Or(first, c.Names()[0])
	if err := c.withTenantsLocked(ctx, first, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, c.sql(foundSQL), first)
		return err
	}); err != nil {
		return err
	}
	return c.Verify(ctx, first)
}

var (
	usedSQL  = `SELECT EXISTS (` + tenantsql.ExceptSQL() + `)`
	foundSQL = `
WITH label AS (INSERT INTO {schema}.shard (name, id, cluster, directory) SELECT $1, id, id, $1 FROM gen_random_uuid() id
                   ON CONFLICT DO NOTHING RETURNING name, id),
     member AS (INSERT INTO {schema}.shard_members SELECT name, id FROM label)
INSERT INTO {schema}.placements (tenant, shard) SELECT t.name, l.name FROM (` + tenantsql.ExceptSQL() + `) t, label l`
)

// IsShardSQL is true if the store has joined a cluster.
const IsShardSQL = `EXISTS (SELECT FROM {schema}.shard)`

// enroll labels a store, and then lists it in the directory. listed is the ID that the directory had for it, or "".
func (c *Cluster) enroll(ctx context.Context, shard, listed string) error {
	first := c.seen.Load()
	a, err := c.ask(ctx, shard, "")
	if errors.Is(err, ErrNotJoined) && listed != "" {
		return Blame(shard, errReplaced)
	} else if errors.Is(err, ErrNotJoined) {
		if err := c.withTenantsLocked(ctx, shard, func(tx pgx.Tx) error {
			var used bool
			if err := tx.QueryRow(ctx, c.sql(usedSQL+` AND NOT `+IsShardSQL)).Scan(&used); err != nil || used {
				return cmp.Or(err, errors.New("the store has tenants, which only the first shard can bring: migrate with an empty database, add the tenants to it, and import them"))
			}
			_, err := tx.Exec(ctx, c.sql(`INSERT INTO {schema}.shard (name, cluster, directory) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING`),
				shard, first.cluster, first.directory)
			return err
		}); err != nil {
			return err
		}
		a, err = c.ask(ctx, shard, "")
	}
	if err != nil || a.id == listed {
		return err
	}
	if _, err := pgsql.ReadCommitted(c.Pools[first.directory]).Exec(ctx, c.sql(`INSERT INTO {schema}.shard_members VALUES ($1, $2) ON CONFLICT DO NOTHING`), shard, a.id); err != nil {
		return Blame(first.directory, pgsql.MarkOwn(err))
	}
	_, err = c.directory(ctx, shard)
	return err
}

// withTenantsLocked calls f in a transaction during which no tenant is added to shard.
func (c *Cluster) withTenantsLocked(ctx context.Context, shard string, f func(pgx.Tx) error) error {
	return Blame(shard, pgsql.MarkOwn(pgsql.Transact(ctx, c.Pools[shard], pgsql.MaintenanceTx(), func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, c.sql(`LOCK TABLE {schema}.tenants IN SHARE MODE`)); err != nil {
			return err
		}
		return f(tx)
	})))
}
