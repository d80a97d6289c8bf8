package viewcheck

import (
	"context"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/command/replaycheck"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/eventlog"
)

const (
	// Purity.Watch pauses for purityPoll, or for purityRest times as long as its last check took.
	purityPoll = 500 * time.Millisecond
	purityRest = 5
	// lastCheckTime limits the check at shutdown.
	lastCheckTime = 3 * time.Second
)

// Purity replays the latest events of a log through views, and through the aggregates and boundaries that Checker has met.
// It reads no table of a view, and reports its faults to Checker.
type Purity struct {
	Checker  *replaycheck.Checker
	Log      eventlog.Reader
	Subjects []Subject
	// OpenKeys, unless nil, makes personal fields readable until release is called.
	OpenKeys func(context.Context) (release func(), err error)
}

// Check runs the replays once.
func (p Purity) Check(ctx context.Context) error {
	end, err := p.Log.End(ctx)
	if err != nil || end == 0 {
		return err
	}
	page, err := p.Log.Scan(ctx, eventlog.Query{After: max(end-replaycheck.MaxEvents, 0), Through: end, Limit: replaycheck.MaxEvents, Unchecked: true})
	if err != nil {
		return err
	}
	hasPersonal := slices.ContainsFunc(page.Events, func(e eventstore.RecordedEvent) bool { return personal.IsEnvelope(e.Data) })
	if hasPersonal && p.OpenKeys != nil {
		release, err := p.OpenKeys(ctx)
		if err != nil {
			return err
		}
		defer release()
	}
	var views []replaycheck.Fold
	for _, s := range p.Subjects {
		if s.Fold.Start != nil {
			views = append(views, s.Fold)
		}
	}
	histories := p.Checker.Histories(page.Events, views...)
	faults := replaycheck.Verify(ctx, histories...)
	if len(faults) > 0 && hasPersonal { // an erasure between two replays also makes them differ, but only once
		faults = replaycheck.Verify(ctx, histories...)
	}
	for _, fault := range faults {
		p.Checker.Report(&fault)
	}
	return ctx.Err()
}

// Watch runs Check in the background whenever the log has grown, and repeats a check that has failed. stop checks the last
// events, so that a short program gets its report too.
func (p Purity) Watch() (stop func()) {
	var checked int64
	checkNew := func(ctx context.Context) {
		if end, err := p.Log.End(ctx); err == nil && end != checked && p.Check(ctx) == nil {
			checked = end
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for pause := purityPoll; backoff.Sleep(ctx, pause); {
			began := time.Now()
			checkNew(ctx)
			pause = max(purityPoll, purityRest*time.Since(began))
		}
		last, cancel := context.WithTimeout(context.Background(), lastCheckTime)
		defer cancel()
		checkNew(last)
	}()
	return func() {
		cancel()
		select {
		case <-done:
		case <-time.After(2 * lastCheckTime): // a fold that hangs must not prevent the shutdown
		}
	}
}
