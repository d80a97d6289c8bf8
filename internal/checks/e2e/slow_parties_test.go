package e2e_test

import (
	"context"
	"log/slog"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/schedule"
)

// slowParty takes 200 ms for each call, however many it has.
type slowParty struct {
	mu                sync.Mutex
	running, answered int
	peak, firstPeak   int // the most calls in flight: ever, and before the first answer
}

func (p *slowParty) call() error {
	p.mu.Lock()
	p.running++
	if p.peak = max(p.peak, p.running); p.answered == 0 {
		p.firstPeak = p.peak
	}
	p.mu.Unlock()
	time.Sleep(200 * time.Millisecond) // the party's latency
	p.mu.Lock()
	defer p.mu.Unlock()
	p.running--
	p.answered++
	return nil
}

func (p *slowParty) Publish(string, ...*message.Message) error { return p.call() }
func (p *slowParty) Close() error                              { return nil }

// slowFeatures give a party a backlog of calls. workers is the number of calls at the start, which chosen sets as a limit.
var slowFeatures = map[string]struct {
	workers  int
	choose   func(*daybook.Config)
	register func(app *daybook.App, party *slowParty, chosen bool)
	queued   bool // the backlog consists of commands, and not of events
}{
	"command": {workers: 64, queued: true, choose: func(c *daybook.Config) { c.Commands.Workers = 64 },
		register: func(app *daybook.App, party *slowParty, _ bool) {
			daybook.Handle(app, "hook.deliver", func(context.Context, string, deliverHook) (bus.Reply, error) {
				return bus.Reply{}, party.call()
			}, bus.WithoutKey())
		}},
	"reactor": {workers: 64, choose: func(c *daybook.Config) { c.Commands.Workers = 64 },
		register: func(app *daybook.App, party *slowParty, _ bool) {
			app.Sagas(saga.CallOn("receipts", apptest.Events, func(context.Context, saga.Event[apptest.Placed], saga.Invocation) error {
				return party.call()
			}))
		}},
	"relay": {workers: 8, choose: func(c *daybook.Config) { c.Relay.Lanes = 8 },
		register: func(app *daybook.App, party *slowParty, _ bool) { app.Publish("orders", party) }},
	"job": {workers: 8, choose: func(*daybook.Config) {},
		register: func(app *daybook.App, party *slowParty, chosen bool) {
			job := schedule.Job{
				Name: "invoices", Cron: "*/2 * * * * *", Missed: schedule.Once,
				Run: func(context.Context, schedule.Firing) error { return party.call() },
				Tenants: func(context.Context) (tenants []string, _ error) {
					for n := range 200 {
						tenants = append(tenants, strconv.Itoa(n))
					}
					return tenants, nil
				},
			}
			if chosen {
				job.Workers = 8
			}
			app.Schedule(job)
		}},
}

func TestCallsThatWaitOutgrowTheWorkersUnlessTheirNumberIsSet(t *testing.T) {
	testscale.Long(t)
	for name, feature := range slowFeatures {
		for _, chosen := range []bool{false, true} {
			t.Run(name+"/set="+strconv.FormatBool(chosen), func(t *testing.T) {
				pool, party := pgtest.New(t), new(slowParty)
				cfg := daybook.Config{Logger: slog.New(slog.DiscardHandler)}
				if chosen {
					feature.choose(&cfg)
				}
				app := daybook.New(pool, cfg)
				t.Cleanup(app.Close)
				apptest.RegisterOrders(app)
				feature.register(app, party, chosen)
				apptest.Start(t, app)
				backlog := 40 * feature.workers
				if feature.queued {
					livetest.Check(t, pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) (err error) {
						for n := 0; n < backlog && err == nil; n++ {
							_, err = app.WithTx(tx).Enqueue(t.Context(), strconv.Itoa(n), deliverHook{})
						}
						return err
					}))
				} else {
					placeAtOnce(t, app, backlog)
				}
				livetest.Eventually(t, "the party has more calls, or has answered enough", func() bool {
					party.mu.Lock()
					defer party.mu.Unlock()
					return party.peak > feature.workers || chosen && party.answered >= 10*feature.workers
				})
				party.mu.Lock()
				defer party.mu.Unlock()
				if party.firstPeak > feature.workers || chosen && party.peak > feature.workers {
					t.Errorf("%d calls ran before the first answer, and %d later, with %d workers", party.firstPeak, party.peak, feature.workers)
				}
			})
		}
	}
}

func placeAtOnce(t *testing.T, app *daybook.App, orders int) {
	for first := 0; first < orders; first += 320 {
		var writes []eventstore.Write
		for n := first; n < first+320; n++ {
			placed, err := apptest.Events.Encode(apptest.Placed{Cents: 1})
			livetest.Check(t, err)
			writes = append(writes, eventstore.To(eventstore.NewStreamID("order", strconv.Itoa(n)), eventstore.NoStream, placed))
		}
		_, err := app.Store().Append(t.Context(), writes...)
		livetest.Check(t, err)
	}
}
