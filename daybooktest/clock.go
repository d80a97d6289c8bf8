package daybooktest

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/app/instrument/appview"
	"github.com/daybook-go/daybook/internal/base/inner"
)

// maxStops limits the due times of one call of Advance, each of which takes tens of milliseconds.
const maxStops = 5000

// clock is a time that only Advance changes. It lives in the test's memory, so no other App can follow it.
type clock struct {
	advancing sync.Mutex
	at        atomic.Pointer[time.Time]
}

func (c *clock) now() time.Time { return *c.at.Load() }

// set rounds up to the database's precision, so that a stored time equals the clock's.
func (c *clock) set(at time.Time) {
	c.at.Store(new(at.UTC().Add(time.Microsecond - 1).Truncate(time.Microsecond)))
}

// StartAt is like [Start], but the App's clock shows start until [App.Advance] moves it. The clock dates events and
// reactions. Timers, deadlines, scheduled jobs and the waits between the attempts of a command follow it alone, so
// [App.Settle] does not wait for a command's next attempt. cfg must not set a clock.
func StartAt(t testing.TB, start time.Time, cfg daybook.Config, register func(*daybook.App)) *App {
	t.Helper()
	if start.IsZero() {
		t.Fatal("daybooktest: StartAt: start is the zero time: pass a date, or time.Now()")
	}
	for field, own := range map[string]func() time.Time{
		"Clock": cfg.Clock, "Store.Clock": cfg.Store.Clock, "Sagas.Clock": cfg.Sagas.Clock, "Schedules.Clock": cfg.Schedules.Clock,
		"Commands.Clock": cfg.Commands.Clock,
	} {
		if own != nil {
			t.Fatalf("daybooktest: StartAt: Config.%s is set, and Advance cannot move it: leave it unset, or call Start", field)
		}
	}
	c := new(clock)
	c.set(start)
	cfg.Clock = c.now
	inner.Of(&cfg).Commands.ExactRetryClock = true
	app := Start(t, cfg, register)
	app.clock = c
	return app
}

// Now returns the time of the App's clock, in UTC.
func (a *App) Now() time.Time {
	switch {
	case a.clock != nil:
		return a.clock.now()
	case a.cfg != nil && a.cfg.Clock != nil:
		return a.cfg.Clock().UTC()
	}
	return time.Now().UTC()
}

// Advance moves the clock of an App from [StartAt] ahead by d. It stops wherever a timer, a scheduled job or the retry of
// a command is due, and lets the App finish all that follows from it. Work therefore runs in order and at its own time:
// a timer that sets itself again after 30 days fires three times in 90. Work that is due exactly at the end runs too.
//
// Advance fails the test as [App.Settle] does, and after 5,000 stops. It waits for running handlers and jobs, so they
// must not wait for the clock.
func (a *App) Advance(t testing.TB, d time.Duration) {
	t.Helper()
	if a.clock == nil {
		t.Fatal("daybooktest: Advance: the App has no clock to advance: start it with StartAt instead of Start")
	}
	if d < 0 {
		t.Fatalf("daybooktest: Advance: the duration %v is negative: the clock only moves ahead", d)
	}
	a.clock.advancing.Lock()
	defer a.clock.advancing.Unlock()
	end := a.Now().Add(d)
	for stops := 0; ; stops++ {
		next := a.finishDueWork(t)
		if next.At.IsZero() || next.At.After(end) {
			break
		}
		if stops == maxStops {
			t.Fatalf("daybooktest: Advance: work was due %d times until %v, and next is %s: advance less, or make that work less frequent",
				stops, a.Now(), next.What)
		}
		if next.At.After(a.Now()) {
			a.clock.set(next.At)
		}
	}
	a.clock.set(end)
	a.Settle(t)
}

// finishDueWork waits for the work that is due now, and returns what is due next.
func (a *App) finishDueWork(t testing.TB) appview.Due {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), settleTimeout)
	defer cancel()
	next, err := appview.Of(a).Settle(ctx)
	if err != nil {
		t.Fatalf("daybooktest: Advance: at %v: %v", a.Now(), err)
	}
	return next
}
