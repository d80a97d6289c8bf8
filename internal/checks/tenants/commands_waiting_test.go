package tenants

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

type waitingMail struct {
	User  string `privacy:"subject"`
	Email string `privacy:"personal"`
}

// waitingApp has no workers. Each of its tenants has three members, and a mail for each that only queued_commands has.
type waitingApp struct {
	*daybook.App
	pool         *pgxpool.Pool
	acme, globex context.Context
	mails        map[string]uuid.UUID // of acme, by member
}

func newWaitingApp(t *testing.T) waitingApp {
	a := waitingApp{pool: newDatabase(t), mails: map[string]uuid.UUID{}}
	a.App, _ = deletionApp(t, a.pool)
	daybook.Handle(a.App, "mail", func(_ context.Context, _ string, m waitingMail) (bus.Reply, error) {
		return bus.Reply{}, bus.RetryAfter(10*time.Minute, errors.New("cannot reach "+m.Email))
	})
	livetest.Check(t, a.Migrate(t.Context()))
	stop := livetest.Start(t, func(ctx context.Context) error { return a.Run(ctx) })
	a.acme = apptest.AddTenant(t, a.App, "acme")
	a.globex = apptest.AddTenant(t, a.App, "globex")
	for _, ctx := range []context.Context{a.globex, a.acme} {
		for _, user := range []string{"ann", "bob", "cyd"} {
			mail := waitingMail{user, user + "@example.com"}
			id, err := a.Enqueue(eventstore.WithMetadata(ctx, eventstore.Metadata{CorrelationID: user}), user, mail, bus.InScope("s"))
			livetest.Check(t, err)
			a.mails[user] = id
			_, err = a.Send(ctx, user, deletionJoin{User: user, Email: mail.Email}, bus.WithKey(user))
			livetest.Check(t, err)
		}
	}
	livetest.Until(t, a.pool, "the commands wait", `SELECT count(*) = 6 FROM daybook.queued_commands WHERE failures > 0`)
	stop()
	livetest.Exec(t, a.pool, `DELETE FROM daybook.outbox`)
	return a
}

func TestOperationsSeeCommandsThatLeftTheOutbox(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	a := newWaitingApp(t)
	ctx := t.Context()
	erasures := a.Erasures()

	t.Run("move", func(t *testing.T) {
		for tenant, want := range map[string]string{"acme": "queued commands: 3 ", "": "queued commands: 6 "} {
			if work := livetest.QueryValue[string](t, a.pool, `SELECT daybook.tenant_command_work($1)`, tenant); !strings.HasPrefix(work, want) {
				t.Errorf("tenant %q has the work %q, want %q", tenant, work, want)
			}
		}
	})
	t.Run("trace", func(t *testing.T) {
		trace, err := browse.Reader{DB: a.pool, Schema: "daybook"}.Trace(ctx, browse.TraceQuery{ID: "ann", Tenant: "acme", Limit: 10, Scan: 1000})
		if err != nil || len(trace.Nodes) != 1 || trace.Nodes[0].Kind != "command" || trace.Nodes[0].ID != a.mails["ann"].String() {
			t.Errorf("got %+v, %v, want the command", trace, err)
		}
	})
	t.Run("shapes and names", func(t *testing.T) {
		if types, err := shapecheck.LiveCommandTypes(ctx, a.pool, "daybook"); err != nil || !slices.Equal(types, []string{"mail"}) {
			t.Errorf("got the types %q, %v, want mail", types, err)
		}
		read := 0
		livetest.Check(t, shapecheck.LiveCommands(ctx, a.pool, "daybook", "mail", 2, func(shapecheck.Payload) error {
			read++
			return nil
		}))
		if read != 4 {
			t.Errorf("read %d payloads, want the two oldest and the two newest", read)
		}
	})
	t.Run("forget", func(t *testing.T) {
		untagged, err := eventstore.Msgpack.Marshal(struct{ User, Email string }{"cyd", "cyd@example.com"})
		livetest.Check(t, err)
		livetest.Exec(t, a.pool, `UPDATE daybook.queued_commands SET data = $2 WHERE id = $1`, a.mails["cyd"], untagged)
		_, err = erasures.Await(ctx, erasure.Request{Tenant: "acme", Subject: "ann", Actor: "ops", Reason: "test"})
		livetest.Check(t, err)
		for user, want := range map[string]string{"ann": "[erased]", "bob": "bob@example.com"} {
			if op, err := a.Queue().Operation(a.acme, "s", a.mails[user]); err != nil || !strings.Contains(op.Reason, want) {
				t.Errorf("the command for %s has the error %q, %v, want %q", user, op.Reason, err, want)
			}
		}
		status, _ := erasures.Await(ctx, erasure.Request{Tenant: "acme", Subject: "cyd", Actor: "ops", Reason: "test"})
		if !status.Complete() || !strings.Contains(fmt.Sprint(status.NotErased), "mail") {
			t.Errorf("got %+v, want the unencrypted command reported", status)
		}
	})
	t.Run("delete stream", func(t *testing.T) {
		status, _ := erasures.Await(ctx, erasure.Request{Stream: "member-acme/bob", Actor: "ops", Reason: "test"})
		if want := "commands for its ID that are queued, or that the outbox retains (rows: 1)"; !slices.Contains(status.NotErased, want) {
			t.Errorf("got %+v, want %q", status, want)
		}
	})
	t.Run("delete tenant", func(t *testing.T) {
		livetest.Exec(t, a.pool, `
INSERT INTO daybook.queued_commands
SELECT r.* FROM daybook.queued_commands q, generate_series(1, 2500) i,
       jsonb_populate_record(q, jsonb_build_object('position', -i, 'due_at', NULL)) r WHERE q.id = $1`, a.mails["bob"])
		livetest.Check(t, a.Tenants().Suspend(ctx, "acme", "ops", "test"))
		_, err := a.Tenants().Delete(ctx, "acme", "ops", "test")
		livetest.Check(t, err)
		var table queue.Table
		b := &pgx.Batch{}
		table.Lock(b, queue.Clock{})
		table.Protect(b, queue.Lane{Type: "mail", Tenant: "acme"}, queue.Protection{}, false, time.Now()) // a handler fails late
		livetest.Check(t, a.pool.SendBatch(ctx, b).Close())
		left := livetest.QueryColumn[string](t, a.pool, `SELECT owner FROM daybook.queued_commands UNION ALL SELECT owner FROM daybook.command_lanes`)
		if !slices.Equal(left, slices.Repeat([]string{"globex"}, 4)) {
			t.Errorf("the tables have %d rows, want the three commands and the lane of globex", len(left))
		}
	})
}

func TestSuspendedTenantKeepsOnlyItsOwnKeys(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	a := newWaitingApp(t)
	livetest.Exec(t, a.pool, `DELETE FROM daybook.queued_commands WHERE owner = 'globex'`)
	livetest.Check(t, a.Tenants().Suspend(t.Context(), "acme", "ops", "unpaid"))
	const keysSQL = `SELECT (to_jsonb(o) - 'part')::text FROM daybook.outcomes o WHERE scope LIKE $1 ORDER BY key`
	want := livetest.QueryColumn[string](t, a.pool, keysSQL, "acme/%")

	var hours atomic.Int64
	store, err := pgstore.New(t.Context(), a.pool, pgstore.Config{
		KeepKeys: time.Second, Clock: func() time.Time { return time.Now().Add(time.Duration(hours.Add(1)) * time.Hour) },
	})
	livetest.Check(t, err)
	t.Cleanup(store.Close)
	stop := livetest.Start(t, store.Run)
	livetest.Until(t, a.pool, "the keys rotate", `SELECT turn >= 4 FROM daybook.outcome_turn`)
	stop()

	if got := livetest.QueryColumn[string](t, a.pool, keysSQL, "%"); len(got) != 3 || !slices.Equal(got, want) {
		t.Errorf("the keys are %q, want those of acme: %q", got, want)
	}
}
