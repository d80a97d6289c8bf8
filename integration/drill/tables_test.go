//go:build unix

package drill

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/schema"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// This file tests the rule instead of a list of incidents: whatever table is out of order, status fails if callers do.

const (
	// harmlessAfter is how long all callers must succeed for a fault to count as harmless.
	harmlessAfter = 6 * time.Second
	// unseenLimit is how long callers may fail while status is OK. The rule needs 15 s, and a report up to 10 s more.
	unseenLimit = 90 * time.Second
)

// tableFault is a way in which one table is out of order.
type tableFault struct {
	table string
	// lock is the mode in which a transaction holds the table. Without it, the application has lost its privileges.
	lock string
}

func (f tableFault) String() string {
	if f.lock == "" {
		return "no access to " + f.table
	}
	return fmt.Sprintf("%s lock on %s", f.lock, f.table)
}

// tableIncidents returns the rows that share the faults of tables. By default these are a sample, which DRILL_TEST_SEED
// changes. FULL=1 selects all.
func tableIncidents() (rows []incident) {
	tables := []string{"readmodels.invoices_v1", "readmodels.customers_v1"}
	for _, t := range schema.Tables() {
		tables = append(tables, "daybook."+t.Name)
	}
	var faults []tableFault
	for _, table := range tables {
		faults = append(faults, tableFault{table, ""}, tableFault{table, "ACCESS EXCLUSIVE"}, tableFault{table, "SHARE"})
	}
	seed, _ := strconv.ParseUint(os.Getenv("DRILL_TEST_SEED"), 10, 64)
	rand.New(rand.NewPCG(seed, 0)).Shuffle(len(faults), func(i, j int) { faults[i], faults[j] = faults[j], faults[i] })
	sites := 8
	if os.Getenv("FULL") != "1" {
		// Most tables are rarely used, so the sample includes one that every caller needs.
		faults = append(faults[:7], tableFault{"daybook.outcomes", ""})
		sites = 2
	}
	for first := range sites {
		rows = append(rows, incident{name: fmt.Sprint("tables ", first+1), sampled: first == sites-1, check: func(s *site) {
			load := s.startLoad()
			for i := first; i < len(faults); i += sites {
				s.checkTableFault(faults[i], load)
			}
		}})
	}
	return rows
}

func (s *site) checkTableFault(f tableFault, load *load) {
	repair, began := s.breakTable(f), time.Now()
	var verdict string
	s.await("a verdict on "+f.String(), func() error {
		failing, goodSince := load.state()
		out, code := s.daybook("status", "--fail-on", "warning", "--database", s.owner.Config().ConnString())
		line, _, _ := strings.Cut(out, "\n")
		switch {
		case code == 3:
			verdict = line
		case code != 0:
			s.t.Errorf("%s: status exits with %d:\n%s", f, code, out)
		case failing.err != nil && time.Since(failing.since) > unseenLimit:
			s.t.Errorf("%s: status is OK, but callers have failed for %v: %v", f, unseenLimit, failing.err)
		case failing.err == nil && goodSince.Sub(began) >= harmlessAfter:
			verdict = "callers do not notice"
		default:
			return errors.New(line)
		}
		return nil
	})
	s.t.Logf("%s, after %.0f s: %s", f, time.Since(began).Seconds(), verdict)

	repair()
	repaired := time.Now()
	s.await("the recovery from "+f.String(), func() error {
		if failing, goodSince := load.state(); failing.err != nil || goodSince.Before(repaired) {
			return fmt.Errorf("not all callers have succeeded: %v", failing.err)
		}
		return s.expectOK()
	})
}

func (s *site) breakTable(f tableFault) (repair func()) {
	if f.lock != "" {
		tx, err := s.owner.Begin(s.t.Context())
		livetest.Check(s.t, err)
		s.t.Cleanup(func() { _ = tx.Rollback(context.Background()) })
		livetest.Exec(s.t, tx, fmt.Sprintf("LOCK %s IN %s MODE", f.table, f.lock))
		return func() { livetest.Check(s.t, tx.Rollback(s.t.Context())) }
	}
	grants, err := postgres.GrantsScript("daybook", "shop")
	livetest.Check(s.t, err)
	return bySQL("REVOKE ALL ON "+f.table+" FROM shop", grants+"GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA readmodels TO shop")(s)
}

// load is a set of callers, each of which repeats one kind of request.
type load struct {
	mu      sync.Mutex
	callers map[string]caller
}

// caller describes the latest request of one kind.
type caller struct {
	began time.Time
	err   error
	since time.Time // when the requests began to fail
}

// startLoad sends requests until the test ends.
func (s *site) startLoad() *load {
	actions := []string{"buy", "join", "mail"}
	l := &load{callers: map[string]caller{}}
	for _, action := range actions {
		l.callers[action] = caller{}
	}
	var callers sync.WaitGroup
	s.t.Cleanup(callers.Wait)
	for _, action := range actions {
		callers.Go(func() {
			pace := time.NewTicker(time.Second)
			defer pace.Stop()
			for i := 0; s.t.Context().Err() == nil; i++ {
				began := time.Now()
				l.record(action, began, s.front.post(action, fmt.Sprint(action, i)))
				<-pace.C
			}
		})
	}
	return l
}

func (l *load) record(action string, began time.Time, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := caller{began: began, err: err, since: began}
	if previous := l.callers[action]; previous.err != nil {
		c.since = previous.since
	}
	l.callers[action] = c
}

// state returns the caller that has been failing longest, if any. Otherwise each caller's latest request has begun at or
// after goodSince.
func (l *load) state() (failing caller, goodSince time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	goodSince = time.Now()
	for _, c := range l.callers {
		if c.err != nil && (failing.err == nil || c.since.Before(failing.since)) {
			failing = c
		}
		if c.began.Before(goodSince) {
			goodSince = c.began
		}
	}
	return failing, goodSince
}
