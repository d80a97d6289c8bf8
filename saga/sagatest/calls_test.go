package sagatest_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

type fare struct{ Receipts string }

// provider records one effect per idempotency key.
type provider struct {
	mu      sync.Mutex
	effects map[string]string // by key
}

func (p *provider) record(effect string) func(context.Context, fare, saga.Invocation) (string, error) {
	return func(_ context.Context, s fare, call saga.Invocation) (string, error) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.effects[call.Key] = fmt.Sprintf("%s with %q, undoing %t", effect, s.Receipts, p.effects[call.Undoes] != "")
		return effect, nil
	}
}

func (p *provider) definition() saga.Definition {
	refuse := func(context.Context, fare, saga.Invocation) (int, error) {
		return 0, bus.Refuse("full", errors.New("sold out"))
	}
	return saga.Define(saga.Process[fare]{
		Name: "fare", Version: 1, Events: plans, Start: saga.StartOn(func(saga.Event[planned]) fare { return fare{} }),
		Steps: []saga.Step[fare]{
			{
				Name: "charge", Deadline: time.Hour, Undo: saga.Call(p.record("refund"), nil),
				Do: saga.Call(p.record("charge"), func(s fare, receipt string) fare { return fare{s.Receipts + receipt} }),
			},
			{Name: "book", Do: saga.Call(refuse, nil), Pivot: true},
		},
		Compensated: saga.Call(p.record("apology"), nil),
	})
}

func TestCrashEverywhereCallsHaveOneEffect(t *testing.T) {
	testscale.Long(t)
	var providers sync.Map // by World
	effects := func(_ context.Context, w sagatest.World) ([]string, error) {
		found, _ := providers.Load(w)
		p := found.(*provider)
		p.mu.Lock()
		defer p.mu.Unlock()
		return slices.Sorted(maps.Values(p.effects)), nil
	}
	sagatest.CrashEverywhere(t, new(provider).definition(), sagatest.Crashes{
		Handlers: journeyHandlers, Start: plan(""), Effects: effects,
		Define: func(w sagatest.World) saga.Definition {
			p := &provider{effects: map[string]string{}}
			providers.Store(w, p)
			return p.definition()
		},
		Check: func(ctx context.Context, w sagatest.World, _ sagatest.State) error {
			got, _ := effects(ctx, w)
			charged := len(got) == 3 && got[1] == `charge with "", undoing false` && got[2] == `refund with "charge", undoing true`
			withheld := len(got) == 2 && got[1] == `refund with "", undoing false`
			if !charged && !withheld {
				return fmt.Errorf("got the effects %q, want an apology and at most one charge, which is refunded", got)
			}
			return nil
		},
	})
}
