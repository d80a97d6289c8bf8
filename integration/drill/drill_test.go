//go:build unix

package drill

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// incident is one row of the drill.
type incident struct {
	name string
	// sampled rows run with -short too. They include each kind of site, and a control.
	sampled bool
	// separateWorkers runs the workers in a second process, so that the front survives them.
	separateWorkers bool
	// subscribe makes the views and the saga consume the broker's topic.
	subscribe bool
	// traffic places an order at each poll.
	traffic bool

	// cause starts the incident in a healthy site, and returns its repair.
	cause func(*site) (repair func())
	// line is a pattern for the first line of `daybook status`: the cause, and then the remedy.
	line string
	// earlier, if set, is a pattern for a true first line that may precede it.
	earlier string
	alert   string

	// check replaces the fields above, for a row with another right result.
	check func(*site)
}

// TestDrill runs its rows concurrently, whatever the flag -parallel says, because they mostly wait.
func TestDrill(t *testing.T) {
	all := newTools(t)
	var rows sync.WaitGroup
	defer rows.Wait()
	for i, row := range slices.Concat(incidents, tableIncidents()) {
		rows.Go(func() {
			t.Run(row.name, func(t *testing.T) {
				if !row.sampled {
					testscale.Long(t)
				}
				if s := row.start(t, all, fmt.Sprint("site", i)); row.check != nil {
					row.check(s)
				} else {
					row.drill(s)
				}
			})
		})
	}
}

// start returns a healthy site that has processed one order.
func (row incident) start(t *testing.T, all *tools, database string) *site {
	all.starting <- struct{}{}
	defer func() { <-all.starting }()
	s := newSite(t, all, database)
	if row.subscribe {
		s.shop.EventsURL = brokerURL("events", s.broker.Addr().String())
	}
	if row.separateWorkers {
		s.front, s.workers = s.spawn(daybook.API), s.spawn(daybook.Workers)
		s.await("the workers are healthy", func() error { return s.workers.expectHealth(true) })
	} else {
		s.front = s.spawn()
	}
	s.await("the App is healthy", func() error { return s.front.expectHealth(true) })
	s.mustPlace()
	s.awaitIdle()
	livetest.Check(t, s.expectOK())
	return s
}

// awaitIdle waits until all sagas have ended and the inbox has passed the last event.
func (s *site) awaitIdle() {
	s.t.Helper()
	s.awaitSQL(fmt.Sprintf(`
SELECT (SELECT count(*) = %d FROM daybook.sagas WHERE state = 'completed')
   AND (SELECT coalesce(max(applied), 0) FROM daybook.checkpoints WHERE consumer = 'stock') >= (SELECT max(position) FROM daybook.events)`, s.orders))
}

func (row incident) drill(s *site) {
	t := s.t
	if row.traffic {
		s.onPoll = func() { _ = s.place() } // an incident may refuse it
	}
	repair := row.cause(s)
	began, front := time.Now(), s.front

	line := s.awaitWarning(row.line, row.earlier)
	t.Logf("shown after %.0f s: %s", time.Since(began).Seconds(), line)
	var scrapes []scrape
	_ = s.retry(3*pollInterval, func() error {
		scrapes = append(scrapes, s.scrape())
		return errors.New("more are needed")
	})
	if err := s.expectAlert(row.alert, scrapes); err != nil {
		t.Errorf("%s does not fire: %v", row.alert, err)
	}
	if err := s.retry(livetest.Timeout, func() error { return s.front.expectHealth(false) }); err != nil {
		t.Errorf("during the incident: %v", err)
	}

	repair()
	s.expectRecovery()
	if s.front != front || front.exited() {
		t.Error("the App was restarted")
	}
}

// awaitWarning waits until the first line of a failing `daybook status` matches want. No other line may precede it,
// except those that match earlier.
func (s *site) awaitWarning(want, earlier string) (line string) {
	s.t.Helper()
	matches := func(pattern string) bool {
		return regexp.MustCompile(`^(WARNING|CRITICAL): .*(` + pattern + `)`).MatchString(line)
	}
	s.await("status reports "+want, func() error {
		out, code := s.daybook("status", "--fail-on", "warning")
		switch line, _, _ = strings.Cut(out, "\n"); {
		case code == 3 && matches(want):
			return nil
		case code != 0 && (code != 3 || earlier == "" || !matches(earlier)):
			s.t.Fatalf("status exits with %d, want 3 and a first line that matches %s:\n%s", code, want, out)
		}
		return errors.New(out)
	})
	return line
}

// expectRecovery waits until status, Health and the alerts are all quiet, and checks that a new order is processed.
func (s *site) expectRecovery() {
	s.t.Helper()
	s.await("all is OK again", func() error {
		if err := errors.Join(s.expectOK(), s.front.expectHealth(true)); err != nil {
			return err
		}
		return s.expectNoAlert(evaluationInterval, s.scrape())
	})
	s.onPoll = nil
	s.mustPlace()
	s.awaitSQL(fmt.Sprintf("SELECT EXISTS (SELECT FROM readmodels.invoices WHERE key = '%d')", s.orders))
}

// quietFor exceeds the longest time for which status tolerates a failure or a missing worker.
const quietFor = 45 * time.Second

// expectQuiet runs change and then watches the site for quietFor. Status, Health and the alerts must raise nothing.
func (s *site) expectQuiet(change func()) {
	var scrapes []scrape
	var scraped time.Time
	s.onPoll = func() {
		livetest.Check(s.t, errors.Join(s.place(), s.expectOK(), s.front.expectHealth(true)))
		if time.Since(scraped) >= pollInterval {
			scrapes, scraped = append(scrapes, s.scrape()), time.Now()
		}
	}
	change()
	_ = s.retry(quietFor, func() error { return errors.New("keep watching") })
	livetest.Check(s.t, s.expectNoAlert(pollInterval, scrapes...))
}
