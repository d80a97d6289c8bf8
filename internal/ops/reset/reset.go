// Package reset drops what Daybook has made in a database: one store, and the tables of its projections.
//
// A store can share its schema with the team's objects, so the package lists Daybook's objects one by one. PostgreSQL's
// record of dependencies then shows whether dropping them would reach anything else.
package reset

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/development"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/store/placement"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/report"
)

const (
	// MaxCounted limits Plan.Events.
	MaxCounted = 1_000_000
	// lockTime limits the attempts to lock the tables.
	lockTime = 15 * time.Second
)

// Plan describes what a reset drops.
type Plan struct {
	Database, Schema      string
	Development, HasStore bool
	// Shard is empty unless the store is a shard.
	Shard  string
	Events int
	// Objects describes what is dropped besides the store's own objects.
	Objects []string
	// Undeclared names the projections whose tables are unknown, and therefore stay.
	Undeclared []string
	// Obstacles say why the reset is refused, each with its remedy.
	Obstacles []string
	// Done is set if the objects were dropped.
	Done bool

	own ownObjects
}

// Run returns the plan for the store in schema. If confirmed is the name of the database and nothing stands in the way,
// it also carries the plan out, in one transaction.
func Run(ctx context.Context, pool *pgxpool.Pool, schema, confirmed string) (Plan, error) {
	p := Plan{Schema: schema}
	if err := pool.QueryRow(ctx, "SELECT current_database(), "+development.MarkedSQL).Scan(&p.Database, &p.Development); err != nil {
		return p, err
	}
	version, err := pgstore.SchemaVersion(ctx, pool, schema)
	if err != nil || version == 0 {
		return p, err
	}
	p.HasStore = true
	if err := checkVersion(version); err != nil {
		return p, err
	}
	deadline := time.Now().Add(lockTime)
	empty := p
	err = pgsql.RetryContention(ctx, func() error {
		p = empty
		err := pgsql.Transact(ctx, pool, pgsql.MaintenanceTx(), func(tx pgx.Tx) error { return p.run(ctx, tx, confirmed) })
		if pgsql.IsContention(err) && time.Now().After(deadline) {
			return errors.New("nothing was dropped, because an open transaction uses Daybook's tables: end it, and try again")
		}
		return err
	})
	return p, err
}

func (p *Plan) run(ctx context.Context, tx pgx.Tx, confirmed string) error {
	if _, err := tx.Exec(ctx, pgsql.ShortLockWaitSQL); err != nil {
		return err
	}
	// Look first, so that a store in use is never locked. Then look again, now that nothing can start or be attached.
	unread := *p
	if err := p.read(ctx, tx); err != nil || confirmed != p.Database || len(p.Obstacles) > 0 {
		return err
	}
	if err := p.own.lock(ctx, tx); err != nil {
		return err
	}
	*p = unread
	if err := p.read(ctx, tx); err != nil || len(p.Obstacles) > 0 {
		return err
	}
	if err := p.own.drop(ctx, tx); err != nil {
		return err
	}
	p.Done = true
	return nil
}

func (p *Plan) read(ctx context.Context, tx pgx.Tx) (err error) {
	p.Shard, err = placement.NameOf(ctx, tx, p.Schema)
	if err != nil {
		return err
	}
	_, p.Events, err = eventlog.Reader{DB: tx, Schema: p.Schema}.Step(ctx, 0, eventlog.Unbounded, MaxCounted)
	if err != nil {
		return err
	}
	if err := p.readProcesses(ctx, tx); err != nil {
		return err
	}
	builds, err := versions.List(ctx, tx, p.Schema)
	if err != nil {
		return err
	}
	for _, b := range builds {
		if b.Role == versions.Active && !versions.Replaceable(b) {
			p.Undeclared = append(p.Undeclared, b.Name)
		}
	}
	p.own, err = findOwn(ctx, tx, p.Schema, builds)
	if err != nil {
		return err
	}
	p.Objects = p.own.describe()
	dependents, err := findDependents(ctx, tx, p.own, builds)
	for _, d := range dependents {
		p.Obstacles = append(p.Obstacles, d+" is yours, and depends on Daybook's objects: drop it first")
	}
	return err
}

// readProcesses adds an obstacle for each process that runs on the store.
func (p *Plan) readProcesses(ctx context.Context, tx pgx.Tx) error {
	processes, err := report.Read(ctx, tx, p.Schema)
	if err != nil {
		return err
	}
	reported := false
	for _, process := range processes {
		if process.State != report.Alive {
			continue
		}
		reported = true
		if !p.Development || !process.HasExited() {
			p.Obstacles = append(p.Obstacles, fmt.Sprintf("process %d on host %q is running: stop it first; a killed process counts for 30 s", process.PID, process.Host))
		}
	}
	if reported {
		return nil
	}
	// A worker takes its leases before its first report.
	var leased bool
	if err := tx.QueryRow(ctx, pgsql.Expand("SELECT "+registry.AnyWorkerSQL, p.Schema)).Scan(&leased); err != nil {
		return err
	}
	if leased {
		p.Obstacles = append(p.Obstacles, "a worker is running: stop it first; a killed one counts until its lease ends")
	}
	return nil
}
