package deployments

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/bench/ledger"
)

// Start compares the time of Migrate and the start with the release's. The store has ten current views, and ten times the
// events of the rig. The release fills it, and this tree upgrades a copy.
func Start(ctx context.Context, rig Rig) ([]ledger.Result, error) {
	h := TenViews.history(rig.Events)
	h.Length *= 10
	released, err := rig.newSite(ctx, rig.Released, TenViews, h)
	if err != nil {
		return nil, err
	}
	if _, err := released.deploy(ctx, order{}); err != nil {
		return nil, err
	}
	own, err := released.copyFor(ctx, rig.Own)
	if err != nil {
		return nil, err
	}
	upgrade, err := own.start(ctx, 1)
	if err != nil {
		return nil, err
	}
	if _, err := released.start(ctx, 1); err != nil { // now both have started once with these views
		return nil, err
	}
	const starts = 5 // one start is too short for a steady time
	var ofOwn, ofReleased rounds
	_, err = rig.Compare("ms",
		ofOwn.side("Daybook", elapsedMS, func() (usage, error) { return own.start(ctx, starts) }),
		ofReleased.side(rig.Release, elapsedMS, func() (usage, error) { return released.start(ctx, starts) }))
	if err != nil {
		return nil, err
	}
	name := fmt.Sprintf("time of Migrate and the start, ten views, %d events", h.size())
	return []ledger.Result{
		{Name: name, Against: "release " + rig.Release, Bound: 1.2, AtMost: true, Rounds: ofOwn.over(ofReleased, elapsedMS)},
		{Name: "seconds of the first Migrate and start after the upgrade", Rounds: []float64{upgrade.Elapsed.Seconds()}},
	}, nil
}

// start starts n processes in turn, and returns their mean time.
func (s *site) start(ctx context.Context, n int) (mean usage, _ error) {
	o := s.last
	o.OnlyStart = true
	for range n {
		u, err := s.run(ctx, o)
		if err != nil {
			return mean, err
		}
		mean.Elapsed += u.Elapsed / time.Duration(n)
	}
	return mean, nil
}

// copyFor returns a site with a copy of the database, on which another program runs.
func (s *site) copyFor(ctx context.Context, program string) (*site, error) {
	pool, err := s.Database()
	if err != nil {
		return nil, err
	}
	copied := *s
	copied.pool, copied.program, copied.last.Database = pool, program, pool.Config().ConnConfig.Database
	s.pool.Reset() // a template must have no sessions
	pool.Reset()
	server, err := pgx.Connect(ctx, s.last.Server)
	if err != nil {
		return nil, err
	}
	defer server.Close(ctx)
	if _, err := server.Exec(ctx, "DROP DATABASE "+copied.last.Database); err != nil {
		return nil, err
	}
	if _, err := server.Exec(ctx, "CREATE DATABASE "+copied.last.Database+" TEMPLATE "+s.last.Database+" STRATEGY FILE_COPY"); err != nil {
		return nil, err
	}
	_, err = s.run(ctx, order{Server: s.last.Server, Database: copied.last.Database, KeepEpoch: true})
	return &copied, err
}
