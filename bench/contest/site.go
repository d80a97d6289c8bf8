package contest

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/bench/child"
	"github.com/daybook-go/daybook/bench/contest/journal"
	"github.com/daybook-go/daybook/bench/delay"
	"github.com/daybook-go/daybook/bench/ledger"
)

// setup describes one side of a comparison.
type setup struct {
	name      string
	program   []string // the command line of an App's process; nil for hand-written SQL
	apps      int
	roundTrip time.Duration // what the proxy adds
	profile   string        // the file for the CPU profile of the first App, or empty
}

// keeper is a ledger that is measured.
type keeper interface {
	post(journal.Workload) (journal.Answer, error)
	balances() ([]int64, error)
	stop() error
}

// site is a ledger with its own database behind a proxy.
type site struct {
	setup
	keeper     keeper
	stopProxy  func()
	total      journal.Tally // includes the warm-up
	statements int64
}

// withSites starts and warms up the sides, calls measure, and then audits their balances.
func withSites(ctx context.Context, rig ledger.Rig, work journal.Workload, setups []setup, measure func([]*site) error) (err error) {
	var sites []*site
	for _, wanted := range setups {
		s, startErr := wanted.start(ctx, rig, work.Shared+work.Callers)
		if startErr != nil {
			return fmt.Errorf("start %s: %w", wanted.name, startErr)
		}
		defer func() {
			err = errors.Join(err, s.keeper.stop())
			s.stopProxy()
		}()
		if _, err := s.round(work); err != nil {
			return err
		}
		sites = append(sites, s)
	}
	if err := measure(sites); err != nil {
		return err
	}
	for _, s := range sites {
		if err := s.audit(); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	return nil
}

func (s setup) start(ctx context.Context, rig ledger.Rig, accounts int) (*site, error) {
	pool, err := rig.Database()
	if err != nil {
		return nil, err
	}
	cfg := pool.Config().ConnConfig
	network, address := pgconn.NetworkAddress(cfg.Host, cfg.Port)
	proxy, stopProxy, err := delay.ListenAt(s.roundTrip, network, address)
	if err != nil {
		return nil, err
	}
	database := url.URL{Scheme: "postgres", User: url.UserPassword(cfg.User, cfg.Password), Host: proxy.String(), Path: cfg.Database, RawQuery: "sslmode=disable"}
	started := &site{setup: s, stopProxy: stopProxy}
	if s.program == nil {
		started.keeper, err = openPlain(ctx, database.String(), accounts)
	} else {
		started.keeper, err = s.startApps(ctx, database.String(), accounts)
	}
	if err != nil {
		stopProxy()
		return nil, err
	}
	return started, nil
}

// round returns what the callers saw. A failed entry fails the round.
func (s *site) round(work journal.Workload) (journal.Tally, error) {
	a, err := s.keeper.post(work)
	s.total.Add(a.Sent)
	s.statements += a.Statements
	if err == nil && a.Sent.Failed > 0 {
		err = fmt.Errorf("%s: %d entries failed, one of them with: %s", s.name, a.Sent.Failed, a.Sent.Failure)
	}
	return a.Sent, err
}

// rate returns the entries per second of one round.
func (s *site) rate(work journal.Workload) (float64, error) {
	start := time.Now()
	sent, err := s.round(work)
	return float64(sent.Entries) / time.Since(start).Seconds(), err
}

func (s *site) audit() error {
	if entries := float64(s.total.Entries); s.program != nil {
		fmt.Printf("  %s: %.2f decisions and %.2f statements per entry; the slowest took %s, with the warm-up\n",
			s.name, float64(s.total.Decisions)/entries, float64(s.statements)/entries, s.total.Slowest.Round(time.Millisecond))
	}
	balances, err := s.keeper.balances()
	if err != nil {
		return err
	}
	return s.total.Audit(balances)
}

// apps is one or more processes of the program clerk on one database.
type apps struct {
	processes []*child.Process[journal.Order, journal.Answer]
	accounts  int
}

func (s setup) startApps(ctx context.Context, databaseURL string, accounts int) (*apps, error) {
	a := &apps{accounts: accounts}
	for n := range s.apps {
		argv, first := s.program, journal.Order{Action: journal.Open}
		if n == 0 {
			first.Accounts = accounts
			argv = append(slices.Clone(argv), "-cpuprofile", s.profile)
		}
		p, err := child.Start[journal.Order, journal.Answer](ctx, argv, "DAYBOOK_DATABASE_URL="+databaseURL)
		if err == nil {
			a.processes = append(a.processes, p)
			_, err = p.Ask(first)
		}
		if err != nil {
			return nil, errors.Join(err, a.stop())
		}
	}
	return a, nil
}

// post divides the workload evenly among the processes.
func (a *apps) post(work journal.Workload) (sum journal.Answer, _ error) {
	work.Callers /= len(a.processes)
	work.PerSecond /= float64(len(a.processes))
	answers := make([]journal.Answer, len(a.processes))
	var running errgroup.Group
	for n, p := range a.processes {
		order := journal.Order{Action: journal.Post, Workload: work}
		order.Workload.FirstCaller = n * work.Callers
		running.Go(func() (err error) {
			answers[n], err = p.Ask(order)
			return err
		})
	}
	err := running.Wait()
	for _, answer := range answers {
		sum.Sent.Add(answer.Sent)
		sum.Statements += answer.Statements
	}
	return sum, err
}

func (a *apps) balances() ([]int64, error) {
	answer, err := a.processes[0].Ask(journal.Order{Action: journal.Read, Accounts: a.accounts})
	return answer.Balances, err
}

func (a *apps) stop() (err error) {
	for _, p := range a.processes {
		err = errors.Join(err, p.Stop())
	}
	return err
}
