package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/buses"
	"github.com/daybook-go/daybook/internal/command/dispatch"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/sagamanager"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

// The mode of an errand says where and how it fails.
type (
	errandStarted   struct{ Mode string }
	errandConfirmed struct{ Errand string }
	errandDone      struct{ Errand string }

	doErrand   struct{ Step, Mode string }
	errandStep struct{ Mode string }
)

var errandEvents = eventstore.NewCatalog(eventstore.TypeOf[errandStarted]("errand.started"), eventstore.TypeOf[errandConfirmed]("errand.confirmed"),
	eventstore.TypeOf[errandDone]("errand.done"))

// faults makes definitions and handlers fail as an errand's mode says. Storing false switches the faults off.
type faults struct{ atomic.Bool }

func (e errandStep) sends(step string) func(errandStep) (string, doErrand) {
	return func(e errandStep) (string, doErrand) { return "", doErrand{step, e.Mode} }
}

func (b *faults) panicIn(mode string, failing ...string) {
	if b.Load() && slices.Contains(failing, mode) {
		panic("broken")
	}
}

func (b *faults) definitions() []saga.Definition {
	var e errandStep
	start := saga.StartOn(func(e saga.Event[errandStarted]) errandStep { return errandStep{e.Payload.Mode} })
	confirmed := saga.OnKey(saga.KeyOf(func(e saga.Event[errandConfirmed]) string { return e.Payload.Errand }), func(s errandStep, _ saga.Event[errandConfirmed]) errandStep {
		b.panicIn(s.Mode, "buffered", "event")
		return s
	})
	retry := saga.Retry{Attempts: 2, Base: time.Hour, Cap: time.Hour}
	return []saga.Definition{
		saga.Define(saga.Process[errandStep]{
			Name: "errand", Version: 1, Events: errandEvents, Start: start, UndoRetry: retry, UndoDeadline: time.Hour,
			Steps: []saga.Step[errandStep]{
				{Name: "first", Do: saga.Send(e.sends("first")), Undo: saga.Send(func(s errandStep) (string, doErrand) {
					b.panicIn(s.Mode, "timer")
					return "", doErrand{"undo", s.Mode}
				}), Succeeded: []saga.Answer[errandStep]{confirmed}, Deadline: time.Hour},
				{Name: "pay", Do: saga.Send(e.sends("pay")), Pivot: true},
				{Name: "ship", Do: saga.Send(e.sends("ship")), Retry: retry},
			},
			Completed: saga.Send(e.sends("completed")), Compensated: saga.Send(e.sends("compensated")),
		}),
		saga.Define(saga.Process[errandStep]{
			Name: "walk", Version: 1, Events: errandEvents, Start: start, UndoDeadline: 50 * time.Millisecond,
			Steps: []saga.Step[errandStep]{{
				Name: "go", Do: saga.Send(e.sends("go")), Undo: saga.Send(e.sends("back")), Succeeded: []saga.Answer[errandStep]{confirmed},
			}},
		}),
		saga.Define(saga.Flow[errandStep]{
			Name: "stroll", Version: 1, Events: errandEvents, Start: start,
			Reactions: []saga.Reaction[errandStep]{
				saga.React(func(s errandStep, _ saga.Event[errandStarted], fx *saga.Effects) errandStep {
					fx.Send("go", "", doErrand{"go", s.Mode})
					return s
				}),
				saga.React(func(s errandStep, _ saga.Event[errandDone], fx *saga.Effects) errandStep { return s }),
			},
		}),
	}
}

// bus returns a bus whose handler fails as the mode says, such as "refused:ship" or "failed:pay".
func (b *faults) bus(store *pgstore.Store) *bus.Bus {
	commandBus := buses.New(buses.Config{}, bus.Idempotent(store))
	bus.Handle(commandBus, bus.TypeOf[doErrand]("errand.do", bus.WithoutKey(), bus.CallsOut()), func(ctx context.Context, c doErrand) (bus.Reply, error) {
		how, step, _ := strings.Cut(c.Mode, ":")
		switch {
		case step != c.Step || !b.Load():
			return bus.Reply{}, nil
		case how == "refused":
			return bus.Reply{}, bus.Refuse("closed", errors.New("closed"))
		}
		return bus.Reply{}, errors.New("unavailable")
	})
	return commandBus
}

// For each reason that delays a saga, every command that the explanation suggests is accepted.
func TestRemediesAreAccepted(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	store := livetest.Store(t, pool, pgstore.Config{})
	d := &parcelFixture{sagaFixture: &sagaFixture{t: t, pool: pool, url: pgtest.URL(pool)}, store: store}
	b := &faults{}
	b.Store(true)
	definitions := b.definitions()
	if err := sagamanager.Install(t.Context(), pool, definitions...); err != nil {
		t.Fatal(err)
	}
	commandBus := b.bus(store)
	dispatcher, err := dispatch.NewDispatcher(pool, dispatch.Local(store.Outbox()), commandBus, dispatch.Config{Wake: store.Wake, Attempts: 1, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	stopDispatcher := livetest.Start(t, dispatcher.Run)
	manager, err := sagamanager.New(pool, store.Log(), dispatch.ForSagas(commandBus, store.Outbox()), sagamanager.Config{
		Poll: 10 * time.Millisecond, RetryBase: time.Millisecond, RetryCap: 2 * time.Millisecond, Attempts: 2, Wake: store.Wake, Logger: slog.New(slog.DiscardHandler),
	}, definitions...)
	if err != nil {
		t.Fatal(err)
	}
	livetest.Start(t, manager.Run)

	appendEvents := func(stream string, events ...any) {
		t.Helper()
		for _, e := range events {
			data, err := errandEvents.Encode(e)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := store.Append(t.Context(), eventstore.To(eventstore.NewStreamID("errand", stream), eventstore.AnyVersion, data)); err != nil {
				t.Fatal(err)
			}
		}
	}
	explain := func(sagaName, key string) admin.Explanation {
		t.Helper()
		e, err := admin.Explain(t.Context(), pool, sagaName, key, admin.OverdueAfter(time.Millisecond))
		if err != nil && !errors.Is(err, admin.ErrNoInstance) {
			t.Fatal(err)
		}
		return e
	}
	until := func(sagaName, key, description string, is func(admin.Explanation) bool) admin.Explanation {
		t.Helper()
		var e admin.Explanation
		livetest.Eventually(t, sagaName+" "+key+" "+description, func() bool { e = explain(sagaName, key); return is(e) }, func() string { return e.Sentence })
		return e
	}
	runCommand := func(args ...string) {
		t.Helper()
		var out bytes.Buffer
		cmd := rootCommand(&settings{out: &out, errOut: io.Discard, pollInterval: 5 * time.Millisecond})
		cmd.SetArgs(append(args, "--database", d.url))
		if err := cmd.ExecuteContext(t.Context()); err != nil {
			t.Errorf("%s: %v\n%s", strings.Join(args, " "), err, out.String())
		}
	}
	act := func(args ...string) {
		t.Helper()
		runCommand(append([]string{"saga"}, append(args, "--reason", "x", "--wait")...)...)
	}
	commandDone := func(e admin.Explanation) bool { return len(e.Commands) > 0 && e.Commands[0].Where == flow.WhereDone }
	for _, s := range []struct {
		sagaName, mode string
		provoke        func(key string) // runs after the instance has started
		reason         string
		suggested      string // the subcommands suggested for the first problem
	}{
		{"errand", "refused:ship", func(key string) { appendEvents(key, errandConfirmed{key}) }, admin.ReasonDeadLetter, "retry answer"},
		{"errand", "failed:pay", func(key string) { appendEvents(key, errandConfirmed{key}) }, admin.ReasonDeadLetter, "retry answer answer"},
		{"errand", "failed:ship", func(key string) { appendEvents(key, errandConfirmed{key}) }, admin.ReasonRetrying, "retry"},
		{"errand", "refused:completed", func(key string) { appendEvents(key, errandConfirmed{key}) }, admin.ReasonDeadLetter, "retry answer"},
		{"errand", "failed:completed", func(key string) {
			appendEvents(key, errandConfirmed{key})
			// The backoff of a final command cannot be configured. Extend it, so that no automatic retry runs before
			// the operator's.
			livetest.Eventually(t, "its retry is postponed", func() bool {
				return livetest.Exec(t, pool, `UPDATE daybook.timers SET due_at = now() + '1 hour', visible_at = now() + '1 hour', token = token + 1, owner = ''
					WHERE name LIKE '%:' || $1 || ':%completed/retry'`, key) == 1
			})
		}, admin.ReasonRetrying, "retry"},
		{"errand", "refused:compensated", func(key string) { act("cancel", "errand", key) }, admin.ReasonDeadLetter, "retry answer"},
		{"errand", "refused:undo", func(key string) { act("cancel", "errand", key) }, admin.ReasonCompensationFailed, "retry mark"},
		{"errand", "failed:undo", func(key string) { act("cancel", "errand", key) }, admin.ReasonRetrying, "retry"},
		{"errand", "paused", func(key string) { act("pause", "errand", key) }, admin.ReasonPaused, "resume"},
		{"errand", "timer", func(key string) {
			d.exec(`UPDATE daybook.timers SET due_at = now(), visible_at = now() WHERE name LIKE '%:' || $1 || ':%'`, key)
		}, admin.ReasonDeadLetter, "retry cancel"},
		{"errand", "buffered", func(key string) {
			act("pause", "errand", key)
			appendEvents(key, errandConfirmed{key}, errandConfirmed{key})
			until("errand", key, "buffers both events", func(e admin.Explanation) bool { return e.Held == 2 })
			act("resume", "errand", key)
		}, admin.ReasonDeadLetter, "retry skip cancel"},
		{"errand", "event", func(key string) { appendEvents(key, errandConfirmed{key}) }, admin.ReasonDeadLetter, "show redrive"},
		{"walk", "no answer", func(key string) { until("walk", key, "waits", commandDone) }, admin.ReasonReplyOverdue, "retry answer answer"},
		{"stroll", "refused:go", func(string) {}, admin.ReasonDeadLetter, "answer"},
		{"walk", "no undo", func(key string) { // no dispatcher executes the compensation
			stopDispatcher()
			act("cancel", "walk", key)
		}, admin.ReasonReplyOverdue, "retry mark"},
	} {
		for n, verb := range strings.Fields(s.suggested) {
			key := strings.ReplaceAll(fmt.Sprint(s.sagaName, "-", s.mode, "-", n), ":", "-")
			key = strings.ReplaceAll(key, " ", "-")
			appendEvents(key, errandStarted{s.mode})
			until(s.sagaName, key, "has started", func(e admin.Explanation) bool { return e.Key != "" })
			s.provoke(key)
			e := until(s.sagaName, key, "has the expected problem", func(e admin.Explanation) bool {
				return e.Reason == s.reason && (s.reason != admin.ReasonReplyOverdue || s.mode != "no undo" || strings.Contains(e.Text, "not confirmed"))
			})
			page, err := admin.List(t.Context(), pool, admin.Filter{Saga: s.sagaName, Reason: s.reason}, admin.OverdueAfter(time.Millisecond))
			if err != nil || !slices.ContainsFunc(page.Sagas, func(i admin.Summary) bool { return i.Key == key && i.Stuck == e.Stuck }) {
				t.Errorf("%s %s: the list for reason %s lacks the instance, %v: %+v", s.sagaName, s.mode, s.reason, err, page.Sagas)
			}
			var verbs []string
			for _, c := range e.Problems[0].Commands {
				verbs = append(verbs, strings.Fields(c)[2])
			}
			if got := strings.Join(verbs, " "); got != s.suggested || e.Problems[0].Remedy == "" {
				t.Errorf("%s %s: got suggestions %s, want %s; %s", s.sagaName, s.mode, got, s.suggested, e.Problems[0].Remedy)
				continue
			}
			if slices.Contains(verbs, "retry") != (len(e.Retryable) > 0) || slices.Contains(verbs, "cancel") && !e.Cancelable {
				t.Errorf("%s %s: the suggestions are %s, but Retryable is %q and Cancelable %t", s.sagaName, s.mode, s.suggested, e.Retryable, e.Cancelable)
			}
			// Remove the cause. A buffered input must keep failing, or it would succeed before the command runs.
			b.Store(s.mode == "buffered")
			args := strings.Fields(strings.ReplaceAll(e.Problems[0].Commands[n], "WHY", "fixed"))[1:]
			if verb != "show" {
				args = append(args, "--wait")
			}
			runCommand(args...)
			b.Store(true)
		}
	}
}
