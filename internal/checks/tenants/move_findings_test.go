package tenants

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/saga"
)

func TestUncheckedCopiesAreReportedWhereTheTenantIs(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	broker := gochannel.NewGoChannel(gochannel.Config{}, watermill.NopLogger{})
	t.Cleanup(func() { _ = broker.Close() })
	cfg := moveConfig(t)
	cfg.Privacy.KMS = newKeyset(t)
	cfg.MaxConns += keyring.Conns
	cfg.Accept = []string{"deletion-incomplete", "deletion-unchecked", "erasure-unchecked"}
	register := func(app *daybook.App) {
		daybook.Command(app, "member.join", daybook.Aggregate(app, deletionType), deletionJoin.Decide)
		bus.Handle(app.Bus(), bus.TypeOf[moveEffect]("greet", bus.WithoutKey()), func(context.Context, moveEffect) (bus.Reply, error) {
			return bus.Reply{}, nil
		})
		app.Sagas(saga.After("welcome", 1, deletionEvents,
			saga.When(func(e saga.Event[deletionJoined]) (string, moveEffect) {
				return e.Stream.ID, moveEffect{e.Payload.Note}
			}), saga.Unless()))
		if shard := app.Shard(); shard == "s1" || shard == "" {
			app.Inbox(broker, inbox.Config{Name: "mail", Topic: "mail"}, func(context.Context, pgx.Tx, inbox.Message) error { return nil })
		}
	}
	pools := shardsPools{"s1": newDatabase(t), "s2": newDatabase(t), "s3": newDatabase(t)}
	s, acme := moveStart(t, pools, cfg, register)

	// erase deletes a stream that the saga has handled, and forgets a person whose values it may have copied.
	erase := func(ctx context.Context, app *daybook.App, pool *pgxpool.Pool) {
		for _, id := range []string{"ann", "bob", "eve"} {
			_, err := app.Send(ctx, id, deletionJoin{User: id, Email: id + "@example.com"})
			livetest.Check(t, err)
		}
		livetest.Until(t, pool, "the instances have ended", `SELECT count(ended_at) = 3 FROM daybook.sagas`)
		livetest.Check(t, shapecheck.MarkCopies(ctx, pool, "daybook", "saga-welcome"))
		_, err := app.DeleteStream(ctx, eventstore.StreamID{Category: "member", ID: "ann"}, "ops", "test")
		livetest.Check(t, err)
		_, err = app.Forget(ctx, "bob", "ops", "test")
		livetest.Check(t, err)
	}
	wantAll := func(when string, app *daybook.App) {
		t.Helper()
		found, err := app.Erasures().Findings(acme)
		livetest.Check(t, err)
		var got []string
		for _, f := range found {
			got = append(got, f.ID())
		}
		slices.Sort(got)
		want := []string{"deletion-unchecked:mail", "deletion-unchecked:saga-welcome", "erasure-unchecked:mail", "erasure-unchecked:saga-welcome"}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got the findings %q, want %q", when, got, want)
		}
	}
	wantPlace := func(subject, consumer string) {
		t.Helper()
		status, err := s.Apps()["s2"].Forget(acme, subject, "ops", "test")
		if err != nil || !strings.Contains(strings.Join(status.Unchecked, " "), consumer) {
			t.Errorf("the erasure of %s lists %q, %v, want %s", subject, status.Unchecked, err, consumer)
		}
	}

	erase(acme, s.Apps()["s1"], pools["s1"])
	wantAll("before the move", s.Apps()["s1"])
	livetest.Check(t, s.Move(acme, "acme", "s2"))
	wantAll("after the move", s.Apps()["s2"])
	wantPlace("eve", "saga-welcome")
	livetest.Exec(t, pools["s2"], `UPDATE daybook.erasures SET checked_tags = 'outdated' WHERE subject = 'acme/bob'`)
	wantPlace("bob", "mail")
	livetest.Check(t, s.Move(acme, "acme", "s3"))
	wantAll("after the second move", s.Apps()["s3"])

	oldPool := newDatabase(t)
	old := daybook.New(oldPool, cfg)
	t.Cleanup(old.Close)
	register(old)
	erase(t.Context(), apptest.Start(t, old), oldPool)
	livetest.Check(t, s.Apps()["s2"].Tenants().Adopt(acme, "old", old))
	wantAll("after the adoption", s.Apps()["s2"])
}
