package cost

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/bench/child"
	"github.com/daybook-go/daybook/bench/service"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

// layout says which processes a deployment has.
type layout int

const (
	oneProcess   layout = iota
	twoProcesses        // both run workers, and each receives half of the commands
	// separateAPI adds a process without workers that receives all commands. Its readers can reach the workers only
	// through the database.
	separateAPI
	oneAndStandby // oneProcess with a standby that nobody reads
	idleAPIs      // oneProcess beside idleProcesses processes without workers or commands
)

const idleProcesses = 24

type process = *child.Process[service.Order, service.Answer]

// deployment is one side of a comparison. It has its own server, so all of that server's work is its cost.
type deployment struct {
	name, binary string
	variant      service.Variant
	layout       layout

	setup     service.Setup // of the latest process
	meter     meter
	processes []process // all but the idle ones
	seed      uint64    // of the latest traffic; all deployments count alike
	closers   []func() error
}

// run starts the deployments, calls measure, and verifies their results.
func run(ctx context.Context, deployments []*deployment, measure func() error) (err error) {
	for _, d := range deployments {
		defer func() { err = errors.Join(err, d.close()) }()
		if err := d.open(ctx); err != nil {
			return err
		}
	}
	if err := measure(); err != nil {
		return err
	}
	for _, d := range deployments {
		err = errors.Join(err, d.verify())
	}
	return err
}

func (d *deployment) open(ctx context.Context) error {
	setup, err := d.startServers(ctx)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "daybook-keys")
	if err != nil {
		return err
	}
	d.closers = append(d.closers, func() error { return os.RemoveAll(dir) })
	setup.Keyset = filepath.Join(dir, "keyset.json")
	if err := privacy.AddLocalKey(setup.Keyset); err != nil {
		return err
	}
	d.setup = setup
	if err := d.startProcess(ctx, setup); err != nil {
		return err
	}
	switch {
	case d.layout == idleAPIs:
		err = d.addProcesses(ctx, idleProcesses, true)
		d.processes = d.processes[:1]
	case d.layout == twoProcesses || d.layout == separateAPI:
		err = d.addProcesses(ctx, 1, d.layout == separateAPI)
	}
	if err != nil {
		return err
	}
	return d.warmUp(ctx)
}

// addProcesses starts n further processes.
func (d *deployment) addProcesses(ctx context.Context, n int, apiOnly bool) error {
	d.setup.APIOnly = apiOnly
	for range n {
		d.setup.Process++
		if err := d.startProcess(ctx, d.setup); err != nil {
			return err
		}
	}
	return nil
}

func (d *deployment) startServers(ctx context.Context) (service.Setup, error) {
	setup := service.Setup{Variant: d.variant}
	server, err := pgserver.Start(ctx, pgserver.Options{Fsync: true, Settings: map[string]string{
		"shared_buffers":                    "512MB",
		"checkpoint_timeout":                "1h", // the round after a checkpoint would write whole pages
		"shared_preload_libraries":          "pg_stat_statements",
		"pg_stat_statements.track_planning": "on",
	}})
	if err != nil {
		return setup, err
	}
	d.closers = append(d.closers, server.Close)
	setup.Primary = server.URL()
	if d.layout == oneAndStandby {
		standby, err := server.Standby(ctx, pgserver.Options{Fsync: true})
		if err != nil {
			return setup, err
		}
		d.closers = append(d.closers, standby.Close)
	}
	conn, err := pgx.Connect(ctx, server.URL())
	if err != nil {
		return setup, err
	}
	d.closers = append(d.closers, func() error { return conn.Close(ctx) })
	d.meter = meter{conn: conn, postmaster: server.PID()}
	return setup, d.meter.install(ctx)
}

func (d *deployment) startProcess(ctx context.Context, setup service.Setup) error {
	p, err := child.Start[service.Order, service.Answer](ctx, []string{d.binary})
	if err != nil {
		return err
	}
	d.closers = append(d.closers, p.Stop)
	d.processes = append(d.processes, p)
	_, err = d.ask(p, service.Order{Action: service.Start, Setup: setup})
	return err
}

// warmUp gives all tables statistics, and then lets the connections prepare and plan their statements.
func (d *deployment) warmUp(ctx context.Context) error {
	if _, err := d.play(pace{rate: 1200, duration: time.Second}); err != nil {
		return err
	}
	if _, err := d.settle(); err != nil {
		return err
	}
	if _, err := d.meter.conn.Exec(ctx, "VACUUM ANALYZE"); err != nil {
		return err
	}
	if _, err := d.play(pace{rate: 150, duration: 4 * time.Second}); err != nil {
		return err
	}
	_, err := d.settle()
	return err
}

func (d *deployment) close() (err error) {
	for _, f := range slices.Backward(d.closers) {
		err = errors.Join(err, f())
	}
	return err
}

func (d *deployment) ask(p process, o service.Order) (service.Answer, error) {
	a, err := p.Ask(o)
	if err != nil {
		return a, fmt.Errorf("ask %s to %s: %w", d.name, o.Action, err)
	}
	return a, nil
}

// pace is the traffic of a whole deployment.
type pace struct {
	rate     int // commands a second
	duration time.Duration
	reader   service.Reader
}

func (p pace) commands() int { return int(float64(p.rate) * p.duration.Seconds()) }

// play divides the traffic among the processes that receive commands.
func (d *deployment) play(p pace) (all service.Latencies, _ error) {
	receivers := d.processes
	if d.layout == separateAPI {
		receivers = receivers[1:]
	}
	answers := make([]service.Answer, len(receivers))
	var running errgroup.Group
	for i, receiver := range receivers {
		d.seed++
		traffic := service.Traffic{Commands: (p.commands() + i) / len(receivers), Duration: p.duration, Seed: d.seed, Reader: p.reader}
		if i > 0 && p.reader == service.Nobody { // the first process has taken the leases
			traffic.Reader = service.Elsewhere
		}
		running.Go(func() (err error) {
			answers[i], err = d.ask(receiver, service.Order{Action: service.Play, Traffic: traffic})
			return err
		})
	}
	err := running.Wait()
	for _, a := range answers {
		all.Seen = append(all.Seen, a.Latencies.Seen...)
		all.Published = append(all.Published, a.Latencies.Published...)
	}
	return all, err
}

// saturate returns the commands per second of 32 callers.
func (d *deployment) saturate(commands int) (float64, error) {
	a, err := d.ask(d.processes[0], service.Order{Action: service.Saturate, Traffic: service.Traffic{Commands: commands}})
	return a.Rate, err
}

// settle waits until the workers are idle, and sums the totals and heaps of the processes.
func (d *deployment) settle() (sum service.Answer, _ error) {
	for _, p := range d.processes {
		a, err := d.ask(p, service.Order{Action: service.Settle})
		if err != nil {
			return sum, err
		}
		sum.Totals.Add(a.Totals)
		sum.Heap += a.Heap
	}
	return sum, nil
}

func (d *deployment) verify() error {
	sum, err := d.settle()
	if err == nil {
		_, err = d.ask(d.processes[0], service.Order{Action: service.Verify, Totals: sum.Totals})
	}
	return err
}
