// Package deployments measures deployments that raise the version of views, against a hand-written replay, the latest
// release, and each other. Each deployment is a new process with a default App.
//
// The program in the directory deploy links this package with the latest release, so it may use only that release's API.
package deployments

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/bench/child"
	"github.com/daybook-go/daybook/bench/ledger"
)

// Rig is what a measurement needs from the benchmark program.
type Rig struct {
	ledger.Rig
	// Own and Released are programs that call [Serve]. Only [Commands] and [Start] use Released, which is a build of Release.
	Own, Released, Release string
	// Postmaster is the ID of the server's first process.
	Postmaster int
	// Events is the size of the log, a multiple of 200.
	Events int
	// Profile, if set, receives the CPU profile of this tree's last deployment.
	Profile string
}

// site is a database with a history, on which versions are deployed.
type site struct {
	Rig
	pool    *pgxpool.Pool
	program string
	last    order
	sent    int64 // commands
}

// newSite installs the first version of a shape, and then writes the history.
func (r Rig) newSite(ctx context.Context, program string, shape Shape, h history) (*site, error) {
	if r.Events < 200 || r.Events%200 != 0 {
		return nil, fmt.Errorf("rebuild %d events: use a positive multiple of 200", r.Events)
	}
	pool, err := r.Database()
	if err != nil {
		return nil, err
	}
	s := &site{Rig: r, pool: pool, program: program}
	s.last = order{Server: pool.Config().ConnString(), Database: pool.Config().ConnConfig.Database, Shape: shape, History: h, Version: 1}
	if _, err := s.run(ctx, s.last); err != nil {
		return nil, err
	}
	if h.Tenants > 0 {
		app := s.last.newApp(pool)
		defer app.Close()
		for n := range h.Tenants {
			if err := app.Tenants().Add(ctx, tenant(n)); err != nil {
				return nil, err
			}
		}
	}
	return s, h.fill(ctx, pool)
}

// run gives an order to a new process. The processor time of the result includes the server's.
func (s *site) run(ctx context.Context, o order) (usage, error) {
	p, err := child.Start[order, usage](ctx, []string{s.program}, processVar+"=1")
	if err != nil {
		return usage{}, err
	}
	before, beforeErr := serverTime(s.Postmaster)
	u, err := p.Ask(o)
	after, afterErr := serverTime(s.Postmaster)
	if o.Version > 1 && !o.OnlyStart && !o.OnlyMigrate {
		fmt.Printf("    %.2f s, process %.2f s, server %.2f s, %.0f MiB\n", u.Elapsed.Seconds(), u.Processor.Seconds(), (after - before).Seconds(), u.PeakMiB)
	}
	u.Processor += after - before
	return u, errors.Join(err, beforeErr, afterErr, p.Stop())
}

// deploy builds the next version, and checks its rows. job holds the options of the order.
func (s *site) deploy(ctx context.Context, job order) (usage, error) {
	s.last.Version++
	o := s.last
	o.Commands = job.Commands
	o.UntilHead = job.UntilHead
	o.Poison = job.Poison
	if s.program == s.Own {
		o.Profile = s.Profile
	}
	u, err := s.run(ctx, o)
	if err != nil {
		return u, err
	}
	s.sent += u.Commands
	if !o.UntilHead {
		var active int
		err := s.pool.QueryRow(ctx, "SELECT count(*) FROM daybook.projection_versions WHERE consumer = ANY ($1) AND version = $2 AND role = 'active'",
			o.names(), o.viewVersion()).Scan(&active)
		if want := len(o.names()); err != nil || active != want {
			return u, errors.Join(err, fmt.Errorf("version %d of %d views is active, want %d", o.viewVersion(), active, want))
		}
	}
	return u, s.verify(ctx, o, fmt.Sprintf("readmodels.%%s_v%d", o.viewVersion()))
}

// replayByHand runs the baseline, and checks its rows.
func (s *site) replayByHand(ctx context.Context) (usage, error) {
	o := s.last
	o.ByHand, o.Version = true, 2
	u, err := s.run(ctx, o)
	if err != nil {
		return u, err
	}
	err = s.verify(ctx, o, "public.%s")
	for _, name := range o.names() {
		_, dropErr := s.pool.Exec(ctx, "DROP TABLE public."+name)
		err = errors.Join(err, dropErr)
	}
	return u, err
}

// verify checks every row, and the number of indexes. format turns the name of a view into that of its table. It also
// keeps autovacuum from working on the tables during another round.
func (s *site) verify(ctx context.Context, o order, format string) error {
	type counts struct{ rows, right, sent, indexes int64 }
	accounts := int64(o.History.Accounts)
	want := counts{rows: accounts, right: accounts, indexes: 1}
	if o.Poison != 0 {
		want.right--
	}
	if o.Shape == Indexed {
		want.indexes += 2
	}
	for i, name := range o.names() {
		table := fmt.Sprintf(format, name)
		want.sent = int64(i+1) * s.sent
		var got counts
		err := s.pool.QueryRow(ctx, `
			SELECT count(*) FILTER (WHERE key::int <= $1), count(*) FILTER (WHERE key::int <= $1 AND `+o.Shape.rightSQL(o.History, i+1)+`),
			       coalesce(sum(cents) FILTER (WHERE key::int > $1), 0), (SELECT count(*) FROM pg_index WHERE indrelid = $2::text::regclass AND indisvalid)
			  FROM `+table, accounts, table).Scan(&got.rows, &got.right, &got.sent, &got.indexes)
		if err != nil {
			return fmt.Errorf("check %s: %w", table, err)
		}
		if got != want {
			return fmt.Errorf("%s has %+v, want %+v", table, got, want)
		}
		if _, err := s.pool.Exec(ctx, "ALTER TABLE "+table+" SET (autovacuum_enabled = off)"); err != nil {
			return err
		}
	}
	return nil
}

// rounds holds the usage of one side.
type rounds []usage

// side returns a contestant that reports value, and adds its usage to list.
func (list *rounds) side(name string, value func(usage) float64, measure func() (usage, error)) ledger.Side {
	return ledger.Side{Name: name, Measure: func() (float64, error) {
		u, err := measure()
		*list = append(*list, u)
		return value(u), err
	}}
}

func (list rounds) each(value func(usage) float64) (values []float64) {
	for _, u := range list {
		values = append(values, value(u))
	}
	return values
}

// over divides round by round.
func (list rounds) over(baseline rounds, value func(usage) float64) []float64 {
	ratios := list.each(value)
	for i := range ratios {
		ratios[i] /= value(baseline[i])
	}
	return ratios
}

func processorMS(u usage) float64 { return float64(u.Processor) / float64(time.Millisecond) }
func elapsedMS(u usage) float64   { return float64(u.Elapsed) / float64(time.Millisecond) }
func peak(u usage) float64        { return u.PeakMiB }
func commandRate(u usage) float64 { return float64(u.Commands) / u.Elapsed.Seconds() }

// Measure divides the processor time of a hand-written replay by that of a deployment.
func (s Shape) Measure(ctx context.Context, rig Rig) ([]ledger.Result, error) {
	site, err := rig.newSite(ctx, rig.Own, s, s.history(rig.Events))
	if err != nil {
		return nil, err
	}
	var own, byHand rounds
	_, err = rig.Compare("ms of processor time",
		own.side("Daybook", processorMS, func() (usage, error) { return site.deploy(ctx, order{}) }),
		byHand.side("by hand", processorMS, func() (usage, error) { return site.replayByHand(ctx) }))
	if err != nil {
		return nil, err
	}
	results := []ledger.Result{{
		Name: "speed of a rebuild, " + string(s), Against: "a hand-written replay, in processor time", Bound: s.bound(), Rounds: byHand.over(own, processorMS),
	}}
	if s == TenViews {
		results = append(results, ledger.Result{Name: "peak memory in MiB, " + string(s), Bound: 512, AtMost: true, Rounds: own.each(peak)})
	}
	return results, nil
}

// SmallSums times a deployment whose view has one sum for each stream of ten events.
func SmallSums(ctx context.Context, rig Rig) ([]ledger.Result, error) {
	h := sums.history(rig.Events)
	site, err := rig.newSite(ctx, rig.Own, sums, h)
	if err != nil {
		return nil, err
	}
	seconds := func(u usage) float64 { return u.Elapsed.Seconds() }
	var times rounds
	if _, err = rig.Compare("s", times.side("Daybook", seconds, func() (usage, error) { return site.deploy(ctx, order{}) })); err != nil {
		return nil, err
	}
	name := fmt.Sprintf("seconds of a rebuild, %d events in %d streams, %s", h.size(), h.Accounts, sums)
	return []ledger.Result{{Name: name, Rounds: times.each(seconds)}}, nil
}

// Growth compares a log with one that has ten times its events, for the same rows.
func Growth(ctx context.Context, rig Rig) ([]ledger.Result, error) {
	h := Plain.history(rig.Events)
	short, err := rig.newSite(ctx, rig.Own, Plain, h)
	if err != nil {
		return nil, err
	}
	h.Length *= 10
	long, err := rig.newSite(ctx, rig.Own, Plain, h)
	if err != nil {
		return nil, err
	}
	var ofLong, ofShort rounds
	_, err = rig.Compare("ms",
		ofLong.side("long", elapsedMS, func() (usage, error) { return long.deploy(ctx, order{}) }),
		ofShort.side("short", elapsedMS, func() (usage, error) { return short.deploy(ctx, order{}) }))
	if err != nil {
		return nil, err
	}
	const against = "a tenth of the events"
	return []ledger.Result{
		{Name: fmt.Sprintf("time of a rebuild of %d events", h.size()), Against: against, Bound: 12, AtMost: true, Rounds: ofLong.over(ofShort, elapsedMS)},
		// The bound leaves room for the timing of the garbage collector.
		{Name: "peak memory of that rebuild", Against: against, Bound: 1.2, AtMost: true, Rounds: ofLong.over(ofShort, peak)},
	}, nil
}

// Commands compares the rate of commands during a rebuild with the release's.
func Commands(ctx context.Context, rig Rig) ([]ledger.Result, error) {
	var sides []ledger.Side
	var lists [2]rounds
	for i, build := range []struct{ name, program string }{{"Daybook", rig.Own}, {rig.Release, rig.Released}} {
		site, err := rig.newSite(ctx, build.program, Plain, Plain.history(rig.Events))
		if err != nil {
			return nil, err
		}
		sides = append(sides, lists[i].side(build.name, commandRate, func() (usage, error) { return site.deploy(ctx, order{Commands: true}) }))
	}
	if _, err := rig.Compare("commands/s", sides...); err != nil {
		return nil, err
	}
	return []ledger.Result{{Name: "command rate during a rebuild", Against: "release " + rig.Release, Bound: 0.9, Rounds: lists[0].over(lists[1], commandRate)}}, nil
}

// Poison compares a rebuild whose fold fails for the event in the middle of the log with one that has no failure.
func Poison(ctx context.Context, rig Rig) ([]ledger.Result, error) {
	h := WholeEvents.history(rig.Events)
	site, err := rig.newSite(ctx, rig.Own, WholeEvents, h)
	if err != nil {
		return nil, err
	}
	var with, without rounds
	_, err = rig.Compare("ms",
		without.side("without", elapsedMS, func() (usage, error) { return site.deploy(ctx, order{UntilHead: true}) }),
		with.side("with a poison event", elapsedMS, func() (usage, error) {
			return site.deploy(ctx, order{UntilHead: true, Poison: int64(h.size()/2 + h.Accounts/2)})
		}))
	if err != nil {
		return nil, err
	}
	return []ledger.Result{{Name: "time of a rebuild with one poison event", Against: "the same without it", Bound: 2, AtMost: true, Rounds: with.over(without, elapsedMS)}}, nil
}
