package tenants

import (
	"bytes"
	"context"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/ops/erasing"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/snapshot"
)

// otherTenantSQL gives the tenant "big" $1 rows in each table that grows with its work.
var otherTenantSQL = []string{
	`INSERT INTO daybook.stream_snapshots SELECT 'order-big/s' || i, 'f+e0', 1, i, '', '' FROM generate_series(1, $1::int) i`,
	`INSERT INTO daybook.subject_keys (subject, wrapped) SELECT 'big/' || i, '' FROM generate_series(1, $1::int) i`,
	`INSERT INTO daybook.event_tags SELECT -i, int4send(i), 'tag', 't', '', 'big/' || i, 'order-big/1', '{t}' FROM generate_series(1, $1::int) i`,
	`INSERT INTO daybook.outbox (first_position, last_position, partition, topic, key, stream_id)
	 SELECT position, position, 0, 'orders', stream_id, stream_id FROM daybook.events WHERE tenant = 'big' LIMIT $1::int`,
	`INSERT INTO daybook.outbox (first_position, last_position, id, partition, topic, key, type, tenant, data)
	 SELECT p, p, gen_random_uuid(), 0, 'commands', '-big/' || p, 'c', 'big', '' FROM (SELECT nextval('daybook.log_position') p FROM generate_series(1, $1::int)) n`,
	`INSERT INTO daybook.queued_commands (position, id, recorded_at, changed_at, hung_through, time_left, spent, failures, partition, schema_version, flags,
	        line, behind, used_up, cancelled, declined, owner, key, type, content_type, tenant, correlation_id, causation_id, actor, headers, data)
	 SELECT first_position, id, now(), now(), 0, '0', '0', 0, 0, 1, 0, 1, false, false, false, '{}', tenant, key, type, '', tenant, '', '', '', '', data
	   FROM daybook.outbox WHERE topic = 'commands' LIMIT $1::int`,
	`INSERT INTO daybook.outcomes (part, scope, key, call, request, kind, reason) SELECT 0, 'big/big/', i, gen_random_uuid(), '', 1, 'no' FROM generate_series(1, $1::int) i`,
	`INSERT INTO daybook.operations (id, scope, type, reason, finished_at) SELECT gen_random_uuid(), 'big/big/', 'c', 'no', now() FROM generate_series(1, $1::int)`,
	`INSERT INTO daybook.sagas (saga, key, run, version, kind, state, progress, content_type, data, tenant, started_by)
	 SELECT 's' || i % 3, 'big/' || i, 1, 1, 'process', 'running', '', '', '', 'big', gen_random_uuid() FROM generate_series(1, $1::int) i`,
	`INSERT INTO daybook.saga_history (saga, key, run, entry, kind) SELECT 's' || i % 3, 'big/' || i, 1, 1, 'started' FROM generate_series(1, $1::int) i`,
	`INSERT INTO daybook.saga_inputs (saga, key, run, kind, body) SELECT 's' || i % 3, 'big/' || i, 1, 'event', '' FROM generate_series(1, $1::int) i`,
	`INSERT INTO daybook.saga_commands (command, saga, key, run, step, direction, intent, type, content_type, data)
	 SELECT gen_random_uuid(), 's' || i % 3, 'big/' || i, 1, 'pay', 'do', 1, 'c', '', '' FROM generate_series(1, $1::int) i`,
	`INSERT INTO daybook.timers (queue, name, due_at, visible_at, tenant) SELECT 'saga:s' || i % 3, i, 'infinity', 'infinity', 'big' FROM generate_series(1, $1::int) i`,
}

func TestErasureReadsOnlyItsTenant(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const size = 4000
	pool := newDatabase(t)
	app, _ := deletionApp(t, pool)
	livetest.Check(t, app.Migrate(t.Context()))
	apptest.AddTenant(t, app, "big")
	for _, name := range []string{"acme", "zeta"} {
		ctx := apptest.AddTenant(t, app, name)
		for _, id := range []string{"1", "2", "3"} {
			_, err := app.Send(ctx, id, deletionJoin{User: "u" + id, Email: "ann@example.com"}, bus.WithKey(id))
			livetest.Check(t, err)
		}
	}
	app.Close()
	insertEvents(t, pool, size, "'big'")
	livetest.Exec(t, pool, `INSERT INTO daybook.streams (stream_id, version, partition) SELECT 'order-big/s' || i, 0, 0 FROM generate_series(1, $1::int) i`, size)
	for _, sql := range otherTenantSQL {
		livetest.Exec(t, pool, sql, size)
	}
	livetest.Exec(t, pool, `
WITH saga AS (
  INSERT INTO daybook.sagas (saga, key, run, version, kind, state, progress, content_type, data, tenant, stuck_text, started_by, ended_at)
  SELECT 's1', 'acme/1', 1, 1, 'process', 'done', '', '', '', 'acme', 'ann', id, now() FROM daybook.events WHERE stream_id = 'member-acme/1')
INSERT INTO daybook.consumers (consumer, version, kind) VALUES ('relay', 1, 'relay')`)
	livetest.Exec(t, pool, "ANALYZE")

	for name, requests := range map[string][]erasure.Request{
		"a subject":   {{Tenant: "acme", Subject: "u1"}},
		"two tenants": {{Tenant: "acme", Subject: "u2"}, {Tenant: "zeta", Subject: "u2"}},
		"a stream":    {{Stream: "member-acme/3"}},
	} {
		rows := rowsRead(t, pool, func() {
			erasures := erasing.New(pool, "")
			for i := range requests {
				requests[i].Actor = "test"
				requests[i].Reason = "test"
				livetest.Check(t, erasures.Start(t.Context(), requests[i]))
			}
			for _, r := range requests {
				if status, err := erasures.Await(t.Context(), r); err != nil || status.Events != 1 {
					t.Errorf("%s: got %+v, %v, want one event", name, status, err)
				}
			}
		})
		for table, n := range rows {
			if n >= size/2 {
				t.Errorf("%s: read %d rows of %s, in which another tenant has %d", name, n, table, size)
			}
		}
	}
	rows := rowsRead(t, pool, func() { livetest.Exec(t, pool, `SELECT daybook.tenant_command_work('acme')`) })
	if n := rows["queued_commands"]; n >= size/2 {
		t.Errorf("the unfinished work of a move has read %d waiting commands of another tenant", n)
	}
	if text := livetest.QueryValue[string](t, pool, `SELECT stuck_text FROM daybook.sagas WHERE key = 'acme/1'`); text != "[erased]" {
		t.Errorf("the subject's saga has the text %q, want it erased", text)
	}
}

// Erasures of many tenants share one pass over the store, and each must still reach its own copies only.
func TestErasuresOfManyTenantsAreComplete(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const tenants = 18
	pool := newDatabase(t)
	app, members := deletionApp(t, pool)
	livetest.Check(t, app.Migrate(t.Context()))
	var list bytes.Buffer
	for i := range tenants + 1 {
		name := fmt.Sprint("t", i)
		ctx := apptest.AddTenant(t, app, name)
		for _, id := range []string{"1", "2", "3"} {
			_, err := app.Send(ctx, id, deletionJoin{User: id, Email: "ann@example.com"}, bus.WithKey(id))
			livetest.Check(t, err)
		}
		if i < tenants {
			fmt.Fprintf(&list, `{"tenant": %[1]q, "subject": "1", "actor": "a", "reason": "r"}
{"stream": "member-%[1]s/2", "actor": "a", "reason": "r"}
`, name)
		}
	}
	livetest.Check(t, members.Snapshots().Drain(t.Context()))
	livetest.Exec(t, pool, `UPDATE daybook.outcomes SET reason = 'ann'`)
	_, err := app.Erasures().Import(t.Context(), &list)
	livetest.Check(t, err)
	for s, err := range app.Erasures().All(t.Context()) {
		livetest.Check(t, err)
		if s, err := app.Erasures().Await(t.Context(), s.Request); err != nil || s.Events != 1 {
			t.Errorf("got %+v, %v, want one event", s, err)
		}
	}
	for _, copies := range []string{`SELECT stream_id FROM daybook.stream_snapshots`, `SELECT streams[1] FROM daybook.outcomes WHERE reason = 'ann'`} {
		left := livetest.QueryValue[string](t, pool, `
SELECT string_agg(concat(id, ':', n), ' ' ORDER BY id) FROM (SELECT right(s, 1) AS id, count(*) AS n FROM (`+copies+`) c(s) GROUP BY 1) g`)
		if want := fmt.Sprint("1:1 2:1 3:", tenants+1); left != want {
			t.Errorf("%s: the members have the copies %q, want %q", copies, left, want)
		}
	}
}

// foldCounter is an App whose repositories count the events that they fold.
type foldCounter struct {
	*daybook.App
	members *aggregate.Repository[deletionMember, deletionJoined]
	folded  atomic.Int64
}

func newFoldCounter(t *testing.T, pool *pgxpool.Pool, kms privacy.KMS, option func(*daybook.App) aggregate.Option) *foldCounter {
	c := &foldCounter{App: daybook.New(pool, daybook.Config{Tenants: true, Privacy: privacy.Config{KMS: kms}})}
	t.Cleanup(c.Close)
	evolve := func(m deletionMember, e deletionJoined) deletionMember {
		c.folded.Add(1)
		return m.Evolve(e)
	}
	c.members = daybook.Aggregate(c.App, aggregate.Define("member", evolve, deletionEvents), option(c.App))
	return c
}

// want loads a member, and checks its address and the number of events that the load has folded.
func (c *foldCounter) want(t *testing.T, ctx context.Context, id, email string, folded int64) {
	t.Helper()
	c.folded.Store(0)
	got, err := c.members.Load(ctx, id)
	if err != nil || got.State.Email != email || c.folded.Load() != folded {
		t.Errorf("member %s: loaded %q from %d events, %v, want %q from %d", id, got.State.Email, c.folded.Load(), err, email, folded)
	}
}

func TestErasureLeavesOtherTenantsSnapshotsInUse(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const email = "ann@example.com"
	pool := newDatabase(t)
	kms := newKeyset(t)
	withSnapshots := func(app *daybook.App) aggregate.Option { return app.Snapshots(snapshot.Every(1)) }
	stored := newFoldCounter(t, pool, kms, withSnapshots)
	cached := newFoldCounter(t, pool, kms, func(*daybook.App) aggregate.Option { return aggregate.WithCache(1 << 20) })
	livetest.Check(t, stored.Migrate(t.Context()))
	acme := apptest.AddTenant(t, stored.App, "acme")
	globex := apptest.AddTenant(t, stored.App, "globex")
	leaver := apptest.AddTenant(t, stored.App, "leaver")
	for _, ctx := range []context.Context{acme, globex, leaver} {
		for _, id := range []string{"1", "2", "3"} {
			_, err := stored.members.Handle(ctx, id, deletionJoin{User: id, Email: email}.Decide)
			livetest.Check(t, err)
			cached.want(t, ctx, id, email, 1)
		}
		livetest.Check(t, stored.members.Snapshots().Drain(ctx))
	}
	rowsOf := func(tenant string) string {
		return fmt.Sprint(livetest.QueryColumn[string](t, pool, `
SELECT concat(stream_id, fingerprint, xmin) FROM daybook.stream_snapshots WHERE daybook.tenant_of(stream_id) = $1 ORDER BY 1`, tenant))
	}
	before := rowsOf("globex")

	// Both Apps have seen the erasure once it waits for the open transaction.
	open, err := pool.Begin(t.Context())
	livetest.Check(t, err)
	defer open.Rollback(t.Context())
	forgotten := make(chan error, 1)
	go func() {
		_, err := stored.Forget(acme, "1", "test", "test")
		forgotten <- err
	}()
	livetest.Until(t, pool, "the erasure waits", `SELECT count(*) = 1 FROM daybook.erasures WHERE phase = 'transactions'`)
	for _, app := range []*foldCounter{stored, cached} {
		app.want(t, acme, "1", privacy.ErasedFor("1"), 1)
		app.want(t, globex, "1", email, 0)
	}
	livetest.Check(t, open.Rollback(t.Context()))
	livetest.Check(t, <-forgotten)
	stored.want(t, acme, "2", email, 0)

	// The erasures of another tenant lie between those of acme.
	for _, ctx := range []context.Context{leaver, acme} {
		_, err = stored.Forget(ctx, "2", "test", "test")
		livetest.Check(t, err)
	}
	cached.want(t, globex, "2", email, 0)
	livetest.Check(t, stored.Tenants().Suspend(leaver, "leaver", "test", "test"))
	_, err = stored.Erasures().Await(leaver, erasure.Request{Tenant: "leaver", DeleteTenant: true, Actor: "test", Reason: "test"})
	livetest.Check(t, err)
	for _, app := range []*foldCounter{stored, newFoldCounter(t, pool, kms, withSnapshots)} {
		app.want(t, acme, "3", email, 0)
		app.want(t, globex, "3", email, 0)
	}
	stored.want(t, acme, "2", privacy.ErasedFor("2"), 1)
	cached.want(t, acme, "2", privacy.ErasedFor("2"), 1)
	cached.want(t, globex, "2", email, 1) // the removal of a tenant empties the cache
	if after := rowsOf("globex"); after != before {
		t.Errorf("the snapshots of globex changed from %s to %s", before, after)
	}

	// An earlier release uses the snapshots with the number of the whole store, and a later one those with the tenant's.
	const copies = `SELECT count(*) FROM daybook.stream_snapshots WHERE stream_id = $1 AND position($2::bytea IN data) > 0`
	livetest.Exec(t, pool, `
INSERT INTO daybook.stream_snapshots SELECT stream_id, regexp_replace(fingerprint, '\d+$', (SELECT erasures::text FROM daybook.keyring)), version, position, content_type, data
  FROM daybook.stream_snapshots WHERE stream_id LIKE 'member-globex/%'`)
	_, err = stored.Forget(globex, "1", "test", "test")
	livetest.Check(t, err)
	if n := livetest.QueryValue[int](t, pool, copies, "member-globex/1", []byte(email)); n != 0 {
		t.Errorf("%d snapshots hold the forgotten address", n)
	}
	stored.want(t, globex, "2", email, 0)
}
