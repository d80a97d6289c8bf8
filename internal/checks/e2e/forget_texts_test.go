package e2e_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
	sagaadmin "github.com/daybook-go/daybook/saga/admin"
)

// The steps have the names of fields of a buffered reply, which the erasure must not take for those fields.
func TestForgetCleansTheRepliesOfAPausedSaga(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type contact struct{ Address string }
	for step, refusal := range map[string]error{"result": nil, "reason": bus.Permanent(errors.New(emailOf("ann") + " bounces"))} {
		t.Run(step, func(t *testing.T) {
			t.Parallel()
			fx := newPrivacyFixture(t)
			paused := make(chan struct{})
			lookup := func(ctx context.Context, s Enrolled, _ saga.Invocation) (contact, error) {
				select {
				case <-paused:
				case <-ctx.Done():
					return contact{}, ctx.Err()
				}
				if s.Person == "ann" {
					return contact{s.Email}, refusal
				}
				return contact{s.Email}, nil
			}
			app := fx.newApp()
			app.Sagas(saga.Define(saga.Process[Enrolled]{
				Name: "welcome", Version: 1, Events: cardEvents,
				Start: saga.StartOn(func(e saga.Event[Enrolled]) Enrolled { return e.Payload }),
				Steps: []saga.Step[Enrolled]{{Name: step, Do: saga.Call(lookup, func(s Enrolled, _ contact) Enrolled { return s }), NothingToUndo: "reads only"}},
			}))
			fx.enrol(fx.start(app), "ann", "bob")
			livetest.Until(t, fx.pool, "the instances start", "SELECT count(*) = 2 FROM daybook.sagas")
			operator := sagaadmin.Operator{DB: fx.pool, Actor: "support", Reason: "test"}
			instances := sagaadmin.Of("welcome", "of-ann", "of-bob")
			_, err := operator.Pause(t.Context(), instances)
			livetest.Check(t, err)
			livetest.Until(t, fx.pool, "the instances pause", "SELECT count(paused_at) = 2 FROM daybook.sagas")
			close(paused)
			livetest.Until(t, fx.pool, "the replies are buffered", "SELECT count(*) = 2 FROM daybook.saga_inputs WHERE kind = 'reply'")
			buffers := func(person string) bool {
				return livetest.QueryValue[bool](t, fx.pool, "SELECT bool_or(position($1::bytea IN body) > 0) FROM daybook.saga_inputs", []byte(emailOf(person)))
			}
			if !buffers("ann") {
				t.Fatal("the buffered reply does not have the address")
			}

			fx.forget(app, "ann")
			fx.wantEmailIn(fx.dumpTables(), "ann", "")
			if !buffers("bob") {
				t.Error("the result of another subject was removed")
			}
			_, err = operator.Resume(t.Context(), instances, false)
			livetest.Check(t, err)
			livetest.Until(t, fx.pool, "both instances take their replies", `
SELECT NOT EXISTS (SELECT FROM daybook.saga_inputs) AND EXISTS (SELECT FROM daybook.sagas WHERE key = 'of-bob' AND state = 'completed')`)
		})
	}
}

func TestForgetReportsUnencryptedMessagesInDeadLetters(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	channel := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
	t.Cleanup(func() { livetest.Check(t, channel.Close()) })
	app := fx.newApp()
	app.Relay(channel)
	app.Inbox(channel, inbox.Config{Name: "crm", Topic: "crm", Attempts: 1}, func(context.Context, pgx.Tx, inbox.Message) error {
		return errors.New("unavailable")
	})
	fx.enrol(fx.start(app), "ann")
	type untagged struct{ Person, Email string }
	data, err := eventstore.Msgpack.Marshal(untagged{"ann", emailOf("ann")})
	livetest.Check(t, err)
	m := outbox.Message{Topic: "crm", Key: "ann", Type: "card.enrolled", ContentType: eventstore.Msgpack.ContentType(), Data: data}
	livetest.Check(t, pgx.BeginFunc(t.Context(), fx.pool, func(tx pgx.Tx) error { return outbox.Enqueue(t.Context(), tx, m, m) }))
	livetest.Until(t, fx.pool, "one message fails, and one waits behind it",
		"SELECT EXISTS (SELECT FROM daybook.letters WHERE state = 'parked') AND EXISTS (SELECT FROM daybook.held)")
	fx.enrol(app, "bob")                                                        // keeps the end of the log
	livetest.Exec(t, fx.pool, "DELETE FROM daybook.outbox WHERE topic = 'crm'") // simulates the outbox cleanup

	status := fx.forget(app, "ann")
	fx.wantEmailIn(fx.dumpTables(), "ann", "held.data letters.data")
	const want = `field Email of event "card.enrolled" was stored without encryption (rows: 2)`
	if got := strings.Join(status.NotErased, "; "); got != want {
		t.Errorf("NotErased is %q, want %q", got, want)
	}
}

// A deletion does not wait for a build that is not active, so that build can have stopped at the stream's event.
func TestDeleteStreamRedactsTheErrorOfAStoppedBuild(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := privacyFixture{T: t, pool: pgtest.New(t)}
	total := noteView("total", false, allNotes)
	app := fx.newNoteApp(total)
	apptest.Start(t, app.App)
	fx.jot(app, "ann", "bob")
	livetest.Check(t, app.WaitIdle(fx.longContext()))

	broken := noteView("total", false, func(e projection.Event[Noted]) string { panic(e.Payload.Text) })
	broken.Version, broken.CompatibleWith = 2, 1
	next := daybook.New(fx.pool, daybook.Config{Logger: slog.New(slog.DiscardHandler), Projections: projection.Config{OnFailure: projection.Stop, Attempts: 1}})
	t.Cleanup(next.Close)
	next.Project(broken)
	livetest.Check(t, next.Migrate(t.Context()))
	stop := livetest.Start(t, func(ctx context.Context) error { return next.Run(ctx) })
	livetest.Until(t, fx.pool, "the new version stops", "SELECT EXISTS (SELECT FROM daybook.consumers WHERE state = 'stopped' AND strpos(reason, $1) > 0)", emailOf("ann"))
	stop()

	fx.deleteNotes(app, "ann")
	fx.wantEmailIn(fx.dumpTables(), "ann", "")
}
