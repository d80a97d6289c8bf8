package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/examples/checkout/audit"
	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/saga/admin"
)

const (
	// pollInterval is how often progress is read.
	pollInterval = 200 * time.Millisecond
	// progressInterval is how often progress is printed.
	progressInterval = 5 * time.Second
	// stuckTimeout is how long a run waits when only stuck orders remain. A late reply may still resolve them.
	stuckTimeout = 5 * time.Second
	// stallTimeout is how long a run waits without any progress before it fails, in addition to an outage and an answer's deadline.
	stallTimeout = 2 * time.Minute
)

// progress describes the unfinished work at one moment.
type progress struct {
	orders, compensating, stuck int    // checkout sagas; orders includes the other two
	others                      int    // instances of this program's other sagas
	webhooks                    int    // webhooks not yet delivered
	head                        string // token of the log's head
}

func (p progress) activeSagas() int { return p.orders + p.others }

// String returns the line that is printed while the run waits.
func (p progress) String() string {
	text := fmt.Sprintf("%s in progress (%d compensating, %d stuck)", pluralize(p.orders, "order"), p.compensating, p.stuck)
	if p.others > 0 {
		text += "; " + pluralize(p.others, "other saga")
	}
	if p.webhooks > 0 {
		text += "; " + pluralize(p.webhooks, "webhook") + " pending"
	}
	return text
}

func (r *checkoutRun) readProgress(ctx context.Context) (p progress, err error) {
	counts, err := admin.Counts(ctx, r.pool)
	if err != nil {
		return p, err
	}
	p.addCounts(counts)
	if p.webhooks, err = r.provider.Untold(ctx); err != nil {
		return p, err
	}
	head, err := r.store.HeadToken(ctx)
	p.head = head.String()
	return p, err
}

func sagaNames() []string {
	return []string{checkout.Name, checkout.TakeOut.Name()}
}

// addCounts adds the counts of this program's sagas. Other programs may have sagas in the same store.
func (p *progress) addCounts(counts []admin.Count) {
	for _, c := range counts {
		switch active := c.Running + c.Compensating; {
		case c.Saga == checkout.Name:
			p.orders, p.compensating, p.stuck = active, c.Compensating, c.Stuck
		case slices.Contains(sagaNames(), c.Saga):
			p.others += active
		}
	}
}

// waitSettled waits until left is closed and the orders of this run and all earlier runs have finished. It returns the
// books.
func (r *checkoutRun) waitSettled(ctx context.Context, left <-chan struct{}) (*audit.Books, error) {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	var previous progress
	changed, printed := time.Now(), time.Now()
	for {
		current, err := r.readProgress(ctx)
		if err != nil {
			return nil, err
		}
		unchanged := current == previous
		if !unchanged {
			previous, changed = current, time.Now()
		}
		idle := time.Since(changed)
		stalled := idle > stallTimeout+r.outageLength+r.reviewWithin
		// Reading the books scans the whole log, so do it only when everything appears to have finished.
		if unchanged && isClosed(left) && current.activeSagas() == 0 && current.webhooks == 0 {
			books, err := audit.Read(ctx, r.store)
			if err != nil || books.Open()+books.Unanswered()+books.Unwithdrawn() == 0 && books.Reserved() == 0 || stalled { // the audit names what is left
				return books, err
			}
		}
		if stalled || idle > stuckTimeout && current.stuck > 0 && current.stuck == current.orders {
			return nil, r.reportStall(ctx, current)
		}
		if time.Since(printed) > progressInterval {
			printed = time.Now()
			fmt.Fprintln(r.stderr, current)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// maxExplained is the number of unfinished instances that reportStall explains per saga and state.
const maxExplained = 5

// reportStall prints the outcomes so far, and returns an error that explains the unfinished sagas.
func (r *checkoutRun) reportStall(ctx context.Context, current progress) error {
	books, err := audit.Read(ctx, r.store)
	if err != nil {
		return err
	}
	if _, err := r.reportOutcomes(ctx, books); err != nil {
		return err
	}
	var text strings.Builder
	fmt.Fprintf(&text, "orders did not finish: %s", current)
	for _, name := range sagaNames() {
		for _, state := range []string{"running", "compensating"} {
			page, err := admin.List(ctx, r.pool, admin.Filter{Saga: name, State: state, Limit: maxExplained})
			if err != nil {
				return err
			}
			for _, s := range page.Sagas {
				e, err := admin.Explain(ctx, r.pool, s.Saga, s.Key)
				if err != nil {
					return err
				}
				fmt.Fprintf(&text, "\n%s", e.Sentence)
			}
		}
	}
	return errors.New(text.String())
}
