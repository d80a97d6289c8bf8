//go:build unix

package drill

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

const (
	critical = "DaybookProblemCritical"
	waiting  = "DaybookProblemWaiting"
	rebuild  = "DaybookRebuildStalled"
)

var incidents = []incident{
	{
		name: "appends are forbidden", sampled: true, traffic: true, alert: critical,
		line:  `Appending events .*permission is denied for table events.* Grant the missing privilege`,
		cause: bySQL("REVOKE INSERT ON daybook.events FROM shop", "GRANT INSERT ON daybook.events TO shop"),
	},
	{
		name: "a message kills its process", separateWorkers: true, cause: crashInbox, alert: critical,
		line: `(stock.*crash loop|crash loop.*stock).* Read the last output of the process`,
		// A process may die before it has taken the leases of all consumers.
		earlier: "no worker",
	},
	{
		name: "the inbox has a wrong password", alert: critical,
		line:  `Consumer stock.*the broker denies access.* Correct the password`,
		cause: byBrokerUser("inbox", func(u *server.User) { u.Password = "rotated" }),
	},
	{
		name: "the subscription has a wrong ACL", sampled: true, subscribe: true, alert: waiting,
		line: `subscription to topic orders.*the broker denies access.*rights \(ACL\)`,
		cause: byBrokerUser("events", func(u *server.User) {
			u.Permissions = &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{"$JS.API.CONSUMER.>"}}}
		}),
	},
	{
		name: "the broker of an idle inbox is down", alert: critical,
		line:  `Consumer stock.*the broker is unreachable.* Start the broker`,
		cause: func(s *site) func() { s.inboxRoute.SetDown(true); return func() { s.inboxRoute.SetDown(false) } },
	},
	{
		name: "the inbox has a gap", cause: loseMessage, alert: waiting,
		line: `Consumer stock.*has a gap.* send the message again`,
	},
	{
		name: "a step is retried forever", alert: waiting,
		line: `(Step ship of saga checkout 2 has been failing.*daybook saga why checkout 2|retrying 1 command of type saga.checkout.v1.ship.* Restore the service)`,
		cause: func(s *site) func() {
			s.begin(carrierIsDown)
			s.mustPlace()
			return func() { s.end(carrierIsDown); s.awaitIdle() }
		},
	},
	{
		name: "a queued command fails for good", alert: waiting,
		line: "command of type receipt.send has failed for good.*`daybook command retry ",
		cause: func(s *site) func() {
			s.begin(mailIsRefused)
			livetest.Check(s.t, s.front.post("receipt", 1))
			return func() { s.end(mailIsRefused); s.run(s.printedRemedy("`daybook (command retry .*?)`")) }
		},
	},
	{
		name: "a view lacks its grant", traffic: true, alert: critical,
		line:  `Projection invoices.*permission is denied for table invoices_v1.* Grant the missing privilege`,
		cause: bySQL("REVOKE INSERT ON readmodels.invoices_v1 FROM shop", "GRANT INSERT ON readmodels.invoices_v1 TO shop"),
	},
	{
		name: "the broker of the relay is down", traffic: true, alert: critical,
		line:  `(?i:relay).*the broker is unreachable.* Start the broker`,
		cause: func(s *site) func() { s.relayRoute.SetDown(true); return func() { s.relayRoute.SetDown(false) } },
	},
	{
		name: "a transaction holds up a switch", cause: holdUpSwitch, alert: rebuild,
		line: `open transaction \(process \d+\) has held up the switch of projection invoices.*pg_terminate_backend`,
	},
	{
		name: "an erased version is deployed again", cause: redeployErasedVersion, alert: rebuild,
		line: `Projection customers v1 is retired but deployed again.*An erasure empties retired versions`,
	},
	{
		name: "a poison event", sampled: true, alert: "DaybookDeadLettersWaiting",
		line: `Projection invoices.* has 1 dead letter.*order\.placed.*redrive`,
		cause: func(s *site) func() {
			s.begin(foldV1Fails)
			s.mustPlace()
			return func() { s.end(foldV1Fails); s.run("deadletter redrive --consumer invoices --yes") }
		},
		earlier: `Projection invoices.* is retrying 1 failed message`,
	},
	{
		name: "the workers are dead", sampled: true, separateWorkers: true, alert: "DaybookConsumerDown",
		line:  `have had no worker.* Start the application's workers`,
		cause: func(s *site) func() { s.workers.Kill(); return func() { s.workers = s.spawn(daybook.Workers) } },
		// The leases expire one after another.
		earlier: `has had no worker.* Start the application's workers`,
	},
	{
		name: "the broker is down", traffic: true, alert: critical,
		line:  `the broker is unreachable.* Start the broker`,
		cause: func(s *site) func() { s.broker.Shutdown(); s.broker.WaitForShutdown(); return s.startBroker },
	},
	{
		name: "a long transaction", traffic: true, cause: appendWithoutCommit, alert: "DaybookSafeHeadStalled",
		line: `An open transaction has hidden new events.*pg_terminate_backend\(\d+\)`,
	},
	{
		name: "a rebuild fails", cause: failRebuild, alert: rebuild,
		line:    `Projection invoices v2 (cannot finish building.*daybook projection show invoices|has 1 dead letter.*order\.placed.*redrive)`,
		earlier: `Projection invoices v2 is retrying 1 failed message`,
	},
	{
		name: "the disk is full", traffic: true, alert: critical,
		line: `the database's disk is full.* Free or add disk space`,
		cause: bySQL(`
CREATE FUNCTION no_space() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'could not extend file' USING ERRCODE = '53100'; END $$;
CREATE TRIGGER no_space BEFORE INSERT ON daybook.events EXECUTE FUNCTION no_space()`, "DROP FUNCTION no_space CASCADE"),
	},

	{
		name: "a rare decision panics", alert: critical,
		line:  `Command type order.quote has failed \d+ of \d+ times .*because its code panics.* Find the stack trace`,
		cause: whileCalling("quote", quotesPanic),
	},
	{
		name: "the application has leaked its pool", alert: critical,
		line:  `Reading projection invoices has timed out .*all \d+ connections of the application's pool are in use.* does not close`,
		cause: whileCalling("invoice", poolLeaks),
	},

	{name: "a query of the gauges is slow", check: checkSlowGauge},
	{name: "an operator makes mistakes", check: checkMistakes},
	{name: "the App starts", check: checkStart},

	{name: "control under load", check: checkLoad},
	{name: "control during a rolling deployment", sampled: true, check: checkRollingDeployment},
}

func bySQL(cause, repair string) func(*site) func() {
	return func(s *site) func() {
		s.exec(cause)
		return func() { s.exec(repair) }
	}
}

// whileCalling returns a cause that begins f, and sends a few requests at each poll, beside an order.
func whileCalling(action string, f fault) func(*site) func() {
	return func(s *site) func() {
		s.begin(f)
		s.onPoll = func() {
			var callers errgroup.Group
			for range 10 {
				callers.Go(func() error { return s.front.post(action, 1) })
			}
			_ = callers.Wait() // they fail during the incident
			s.mustPlace()
		}
		return func() { s.end(f) }
	}
}

func byBrokerUser(name string, change func(*server.User)) func(*site) func() {
	return func(s *site) func() {
		s.changeBrokerUser(name, change)
		return func() { s.changeBrokerUser(name, func(*server.User) {}) }
	}
}

// printedRemedy returns the group that pattern captures in the first line of `daybook status`.
func (s *site) printedRemedy(pattern string) string {
	s.t.Helper()
	out, _ := s.daybook("status")
	line, _, _ := strings.Cut(out, "\n")
	match := regexp.MustCompile(pattern).FindStringSubmatch(line)
	if match == nil {
		s.t.Fatalf("the first line does not match %s:\n%s", pattern, out)
	}
	return match[1]
}

func (s *site) terminatePrintedBackend() {
	s.exec(s.printedRemedy("`(SELECT pg_terminate_backend.*?)`"))
}

// openTransaction returns a transaction of the role shop that ends with the test.
func (s *site) openTransaction() pgx.Tx {
	tx, err := connect(s.t, s.shop.Database).Begin(s.t.Context())
	livetest.Check(s.t, err)
	s.t.Cleanup(func() { _ = tx.Rollback(context.Background()) })
	return tx
}

// crashInbox restarts the workers whenever they exit, as a supervisor does. The fifth death turns the message into a dead
// letter, so the fourth restart waits until the crash loop has been checked.
func crashInbox(s *site) (repair func()) {
	restarts, limit := 0, 3
	s.onPoll = func() {
		if s.workers.exited() && restarts < limit {
			restarts++
			s.workers = s.spawn(daybook.Workers)
		}
	}
	s.begin(inboxExits)
	s.mustPlace()
	return func() {
		limit = 10
		s.awaitWarning(`Consumer stock.* has 1 dead letter.*order\.placed.*redrive`, `crash loop|no worker`)
		s.end(inboxExits)
		// Without a deployment, the warning about the deaths lasts for twice their interval, which the machine decides.
		s.workers.stop()
		s.workers = s.spawn(daybook.Workers)
		s.run("deadletter redrive --consumer stock --yes")
	}
}

// loseMessage deletes the first of an order's two messages at the broker, before the inbox has read it.
func loseMessage(s *site) (repair func()) {
	conn, err := nats.Connect(brokerURL("relay", s.broker.Addr().String()))
	livetest.Check(s.t, err)
	s.t.Cleanup(conn.Close)
	js, err := conn.JetStream(nats.MaxWait(timeout))
	livetest.Check(s.t, err)
	stream, err := js.StreamInfo("orders")
	livetest.Check(s.t, err)

	s.inboxRoute.SetDown(true)
	s.mustPlace()
	var lost *nats.RawStreamMsg
	s.await("the order is published", func() (err error) {
		lost, err = js.GetMsg("orders", stream.State.LastSeq+1)
		return err
	})
	livetest.Check(s.t, js.DeleteMsg("orders", lost.Sequence))
	s.inboxRoute.SetDown(false)
	return func() {
		_, err := js.PublishMsg(&nats.Msg{Subject: lost.Subject, Header: lost.Header, Data: lost.Data})
		livetest.Check(s.t, err)
	}
}

func holdUpSwitch(s *site) (repair func()) {
	livetest.Exec(s.t, s.openTransaction(), "SELECT FROM readmodels.invoices")
	s.shop.Invoices = 2
	s.migrate()
	s.spawn()
	return func() {
		s.terminatePrintedBackend()
		s.awaitActive("invoices", 2)
	}
}

func (s *site) awaitActive(view string, version int) {
	s.t.Helper()
	s.awaitSQL(fmt.Sprintf("SELECT EXISTS (SELECT FROM daybook.projection_versions WHERE consumer = '%s' AND version = %d AND role = 'active')", view, version))
}

func redeployErasedVersion(s *site) (repair func()) {
	for i := range 100 {
		livetest.Check(s.t, s.front.post("register", fmt.Sprint("customer", i)))
	}
	s.shop.Customers = 2
	s.deploy().stop()
	s.awaitActive("customers", 2)
	s.run("forget customer7 --reason request --yes --accept erasure-unchecked")
	s.awaitSQL("SELECT NOT EXISTS (SELECT FROM readmodels.customers_v1)")

	s.begin(foldIsSlow)
	s.front.stop()
	s.shop.Customers = 1
	s.migrate()
	s.front = s.spawn()
	return func() { s.end(foldIsSlow) }
}

func appendWithoutCommit(s *site) (repair func()) {
	e, err := apptest.Events.Encode(apptest.Shipped{})
	livetest.Check(s.t, err)
	store := livetest.Store(s.t, s.owner, pgstore.Config{})
	_, err = livetest.InTx(store, s.openTransaction()).Append(s.t.Context(), eventstore.To(eventstore.NewStreamID("order", "open"), eventstore.NoStream, e))
	livetest.Check(s.t, err)
	return s.terminatePrintedBackend
}

func failRebuild(s *site) (repair func()) {
	s.begin(foldV2Fails)
	s.shop.Invoices = 2
	s.migrate()
	s.spawn()
	return func() {
		s.end(foldV2Fails)
		s.run("projection rebuild invoices")
		s.awaitActive("invoices", 2)
	}
}

// parkOrders makes the view invoices store n dead letters.
func (s *site) parkOrders(n int) {
	s.begin(foldV1Fails)
	for range n {
		s.mustPlace()
	}
	s.awaitWarning(fmt.Sprintf(`Projection invoices.* has %d dead letter`, n), `Projection invoices`)
}

// checkSlowGauge checks that an alert fires although every second collection of the gauges is too slow.
func checkSlowGauge(s *site) {
	s.parkOrders(1)
	complete := s.scrape()
	tx, err := s.owner.Begin(s.t.Context())
	livetest.Check(s.t, err)
	defer tx.Rollback(s.t.Context())
	livetest.Exec(s.t, tx, "LOCK daybook.schedules")
	slow := s.scrape()
	livetest.Check(s.t, tx.Rollback(s.t.Context()))

	livetest.Check(s.t, s.expectAlert("DaybookDeadLettersWaiting", []scrape{complete, slow}))
	livetest.Check(s.t, s.expectAlert("DaybookCollectorAbsent", []scrape{slow}))
	s.end(foldV1Fails)
	s.run("deadletter redrive --consumer invoices --yes")
	s.expectRecovery()
}

func checkMistakes(s *site) {
	livetest.Check(s.t, s.front.post("register", "ada"))
	s.parkOrders(16)
	s.begin(carrierIsDown)
	s.mustPlace()
	key := fmt.Sprint(s.orders)
	s.await("the saga has passed its pivot", func() error {
		if out, _ := s.daybook("saga", "why", "checkout", key); !strings.Contains(out, "the carrier does not answer") {
			return errors.New(out)
		}
		return nil
	})
	for line, want := range map[string]string{
		"deadletter list --consumer invoice":                      "invoices",
		"forget adda --reason request --yes":                      "ada",
		"saga cancel checkout " + key + " --reason request --yes": "pivot",
	} {
		if out, code := s.daybook(strings.Fields(line)...); code == 0 || !strings.Contains(out, want) {
			s.t.Errorf("daybook %s exits with %d, want a failure that mentions %q:\n%s", line, code, want, out)
		}
	}
}

// checkStart watches Health from the call of Run on. The App runs in this process, so that no moment is missed.
func checkStart(s *site) {
	app, closeAll, err := s.shop.newApp(connect(s.t, s.shop.Database), daybook.Config{Logger: slog.New(slog.DiscardHandler)})
	livetest.Check(s.t, err)
	defer closeAll()
	defer livetest.Start(s.t, func(ctx context.Context) error { return app.Run(ctx) })()
	for deadline := time.Now().Add(timeout); ; time.Sleep(100 * time.Microsecond) { // polls quickly, because a false state at startup is brief
		switch h := app.Health(s.t.Context()); {
		case h.State == "running":
			return
		case time.Now().After(deadline), h.State != "starting" && !strings.Contains(h.Reason, "its start waits"): // true on a slow machine
			s.t.Fatalf("health is %s with the reason %q, want starting and then running", h.State, h.Reason)
		}
	}
}

// checkLoad places 400 orders from four clients, in about 40 s. As many commands are declined.
func checkLoad(s *site) {
	var clients errgroup.Group
	s.expectQuiet(func() {
		for client := range 4 {
			clients.Go(func() error {
				for i := range 100 {
					if err := s.front.post("place", fmt.Sprint("load", client, "x", i)); err != nil {
						return err
					}
					if s.front.post("quote", client) == nil {
						return errors.New("a quote was not declined")
					}
					time.Sleep(400 * time.Millisecond) // paces the load
				}
				return nil
			})
		}
	})
	livetest.Check(s.t, clients.Wait())
	s.orders += 400
	s.awaitIdle()
}

func checkRollingDeployment(s *site) {
	second := s.spawn()
	s.await("the second replica is healthy", func() error { return second.expectHealth(true) })
	s.expectQuiet(func() {
		s.shop.Invoices, s.shop.Checkout = 2, 2
		s.deploy().stop()
		s.deploy()
		second.stop()
		s.awaitActive("invoices", 2)
	})
	s.awaitIdle()
	s.awaitSQL("SELECT EXISTS (SELECT FROM daybook.sagas WHERE version = 2)")
}
