package overview

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/placement"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

func TestMoveProblems(t *testing.T) {
	t.Parallel()
	running := placement.Move{Worker: "w", Unattended: -time.Second}
	for name, c := range map[string]struct {
		moves []placement.Move
		want  string
	}{
		"progress":        {[]placement.Move{running}, ""},
		"its turn":        {[]placement.Move{running, {Unattended: time.Hour, Stalled: time.Hour}}, ""},
		"a short outage":  {[]placement.Move{{Obstacle: "down", Stalled: time.Second}}, ""},
		"left a finding":  {[]placement.Move{{Result: placement.Moved, Error: "finding", Unattended: time.Hour}}, ""},
		"no worker":       {[]placement.Move{{Unattended: time.Hour, Stalled: time.Hour}}, "has had no worker for 1h"},
		"a long outage":   {[]placement.Move{{Obstacle: "down", Stalled: lagLimit}}, "no progress for 1m"},
		"hangs":           {[]placement.Move{{Worker: "w", Unattended: -time.Second, Stalled: time.Hour}}, "--cancel"},
		"the copy stays":  {[]placement.Move{{Cancel: true, Obstacle: "down", Stalled: time.Hour}}, "is cancelled"},
		"went back again": {[]placement.Move{{Result: placement.Failed, Error: "the cause"}}, "the cause"},
	} {
		r := Reading{Moves: c.moves}
		r.checkMoves()
		if got := fmt.Sprint(r.Problems); (len(r.Problems) == 0) != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, want %q", name, got, c.want)
		}
	}
}

func TestAnArrivalNeedsAMove(t *testing.T) {
	t.Parallel()
	now := time.Now()
	target := Reading{
		At: now, Shard: "s2", copies: map[string]tenantsql.Copy{"acme": {State: tenancy.Arriving}},
		Tenants: map[tenancy.State]TenantGroup{tenancy.Arriving: {Count: 1, Oldest: "acme", Since: now.Add(-time.Hour)}},
	}
	target.checkTenants()
	target.checkArrivals([]Reading{{Moves: []placement.Move{{Tenant: "acme"}}}, target})
	if len(target.Problems) > 0 {
		t.Errorf("during a move: got %v, want no problem", target.Problems)
	}
	target.checkArrivals([]Reading{target})
	if got := fmt.Sprint(target.Problems); !strings.Contains(got, "no move brings it there") {
		t.Errorf("without a move: got %s", got)
	}
}

func TestProblemsOfAConsumerWhileATenantArrives(t *testing.T) {
	t.Parallel()
	old := Backlog{Count: 5, Age: time.Hour}
	lagging := Consumer{Name: "totals", Version: 1, Kind: registry.Projection, State: Running, Lag: old}
	stalled := lagging
	stalled.stalledFor = time.Hour
	carried := Consumer{Name: "totals", Version: 1, Kind: registry.Projection, State: Running, DeadLetters: old}
	carried.failure.text = parking.ErrCarried.Error()
	own := carried
	own.failure.text = "broken"
	for name, c := range map[string]struct {
		consumer Consumer
		arrives  bool
		severity Severity
		want     string
	}{
		"moved events":     {lagging, true, Info, "5 events to read while tenant acme arrives"},
		"no arrival":       {lagging, false, Critical, "1h"},
		"no progress":      {stalled, true, Critical, "1h"},
		"a carried letter": {carried, true, Warning, "stand for the ones on its source"},
		"its own letter":   {own, true, Warning, "daybook deadletter groups"},
	} {
		var r Reading
		if c.arrives {
			r.Tenants = map[tenancy.State]TenantGroup{tenancy.Arriving: {Count: 1, Oldest: "acme"}}
		}
		r.checkLag(c.consumer)
		r.checkDeadLetters(c.consumer)
		if len(r.Problems) != 1 || r.Problems[0].Severity != c.severity || !strings.Contains(fmt.Sprint(r.Problems), c.want) {
			t.Errorf("%s: got %v, want one of severity %v with %q", name, r.Problems, c.severity, c.want)
		}
	}
}

func TestALongPauseNeedsAttention(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for age, want := range map[time.Duration]Severity{time.Second: Info, stallLimit: Warning, lagLimit: Critical} {
		r := Reading{At: now, Tenants: map[tenancy.State]TenantGroup{tenancy.Leaving: {Count: 1, Oldest: "acme", Since: now.Add(-age)}}}
		r.checkTenants()
		if len(r.Problems) != 1 || r.Problems[0].Severity != want {
			t.Errorf("after %v: got %v, want one problem of severity %v", age, r.Problems, want)
		}
	}
}
