package laws

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

// sagaKeyLog is a provider that records the keys of each target. It fails the first attempt after its effect.
type sagaKeyLog struct {
	mu   sync.Mutex
	keys map[string][]uuid.UUID
}

func (l *sagaKeyLog) charge(ctx context.Context, target string, _ sagaCharge) (bus.Reply, error) {
	command, _ := bus.CommandFrom(ctx)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.keys[target] = append(l.keys[target], command.ID)
	switch {
	case len(l.keys[target]) > 1:
		return bus.Reply{}, nil
	case target == "vague", target == "refused":
		return bus.Reply{Refused: true}, errSagaDeclared
	}
	return bus.Reply{}, bus.Permanent(errSagaOutage)
}

func (l *sagaKeyLog) of(target string) []uuid.UUID {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.keys[target]
}

func sagaChargeTo(target string) saga.Command[struct{}] {
	return saga.Send(func(struct{}) (string, sagaCharge) { return target, sagaCharge{} })
}

func sagaCharging(name string, step saga.Step[struct{}], completed saga.Command[struct{}]) saga.Definition {
	step.Name = "charge"
	return saga.Define(saga.Process[struct{}]{
		Name: name, Version: 1, Events: sagaEvents, Start: saga.StartOn(func(saga.Event[sagaCancelled]) (none struct{}) { return none }),
		Steps: []saga.Step[struct{}]{step}, Completed: completed,
	})
}

// Both stores get the same event, with the same ID.
func TestProviderKeyIsTheSameOnlyForTheSameWork(t *testing.T) {
	start, err := sagaEvents.Encode(sagaCancelled{})
	livetest.Check(t, err)
	start.ID = uuid.New()
	when := func(target string) saga.Trigger {
		return saga.When(func(saga.Event[sagaCancelled]) (string, sagaCharge) { return target, sagaCharge{} })
	}
	var none saga.Command[struct{}]
	seen := map[uuid.UUID]string{}
	for range 2 {
		pool := pgtest.Empty(t) // the copies of a template share their first epoch
		provider := &sagaKeyLog{keys: map[string][]uuid.UUID{}}
		app := daybook.New(pool, daybook.Config{Logger: slog.New(slog.DiscardHandler)})
		t.Cleanup(app.Close)
		daybook.Handle(app, "charge", provider.charge, bus.WithoutKey(), bus.CallsOut())
		app.Sagas(
			sagaCharging("pivot", saga.Step[struct{}]{Do: sagaChargeTo("pivot"), Pivot: true}, none),
			sagaCharging("vague", saga.Step[struct{}]{Do: sagaChargeTo("vague"), Undo: sagaChargeTo("undo")}, none),
			sagaCharging("final", saga.Step[struct{}]{Do: saga.Until(func(struct{}) time.Time { return time.Unix(0, 0) })}, sagaChargeTo("final")),
			saga.After("delayed", time.Millisecond, sagaEvents, when("delayed"), saga.Unless()),
			saga.NewReactor("reactor", sagaEvents, when("reactor"), when("refused")))
		livetest.Check(t, app.Migrate(t.Context()))
		apptest.Start(t, app)
		_, err := app.Store().Append(t.Context(), eventstore.To(eventstore.NewStreamID("input", "1"), eventstore.AnyVersion, start))
		livetest.Check(t, err)

		for _, name := range []string{"pivot", "vague", "final", "delayed"} {
			key := ""
			livetest.Eventually(t, name+" is stuck", func() bool {
				key = livetest.QueryValue[string](t, pool, `SELECT coalesce(min(key), '') FROM daybook.sagas WHERE saga = $1 AND stuck <> ''`, name)
				return key != ""
			})
			_, err := admin.Operator{DB: pool, Actor: "test", Reason: "test"}.Retry(t.Context(), admin.Of(name, key), "")
			livetest.Check(t, err)
		}
		livetest.Until(t, pool, "the reactor has dead letters", `SELECT count(*) = 2 FROM daybook.parked WHERE state = 'parked'`)
		letters, err := letteradmin.New(pool, deadletter.Config{})
		livetest.Check(t, err)
		_, err = letters.Redrive(t.Context(), deadletter.Matching(deadletter.Filter{Consumer: "saga-reactor-replies"}), deadletter.Options{Actor: "test"})
		livetest.Check(t, err)
		for _, target := range []string{"pivot", "vague", "final", "delayed", "reactor", "refused"} {
			livetest.Eventually(t, target+" runs again", func() bool { return len(provider.of(target)) > 1 })
			keys := provider.of(target)
			if other, taken := seen[keys[0]]; keys[0] != keys[1] || taken && target != "reactor" && target != "refused" { // a reactor's work is its event
				t.Errorf("%s has the keys %v, and shares the first with %q; want one key of its own", target, keys, other)
			}
			seen[keys[0]] = target
		}
		livetest.Eventually(t, "all instances complete", func() bool {
			return livetest.QueryValue[int](t, pool, `SELECT count(*) FROM daybook.sagas WHERE state = 'completed'`) == 4
		})
	}
}

func TestSagaThatSendsAnUndeclaredHandlerIsRefused(t *testing.T) {
	for _, def := range []saga.Definition{
		sagaCharging("process", saga.Step[struct{}]{Do: sagaChargeTo("card"), Pivot: true}, saga.Command[struct{}]{}), sagaDefineFlow(false, ""),
	} {
		pool := pgtest.New(t)
		app := daybook.New(pool, daybook.Config{Logger: slog.New(slog.DiscardHandler)})
		t.Cleanup(app.Close)
		daybook.Handle(app, "card.charge", new(sagaKeyLog).charge, bus.WithoutKey())
		app.Sagas(def)
		for _, err := range []error{app.Migrate(t.Context()), app.Run(t.Context())} {
			if err == nil || !strings.Contains(err.Error(), `"card.charge"`) || !strings.Contains(err.Error(), "bus.CallsOut()") {
				t.Errorf("%s: got %v, want an error that names the command and the option", def.Name(), err)
			}
		}
	}
}
