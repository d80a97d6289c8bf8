package tenants

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	inventory "github.com/daybook-go/daybook/internal/pg/schema"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/window"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/schedule"
)

// deletionGreet always fails with an error that quotes it.
type deletionGreet struct{ Note string }

func (c deletionGreet) Decide(deletionMember) ([]deletionJoined, error) {
	return nil, errors.New("refused " + c.Note)
}

// deletionCopy returns a projection that copies notes to a table, and fails for poisoned ones.
func deletionCopy(name, tenantColumn string, declare bool) projection.Projection {
	p := projection.Projection{
		Name: name, Version: 1, Events: deletionEvents,
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, fmt.Sprintf("CREATE TABLE %s (%s text, note text)", name, tenantColumn))
			return err
		},
		OnForget: func(ctx context.Context, tx pgx.Tx, subject string) error {
			_, err := tx.Exec(ctx, "INSERT INTO "+name+" VALUES ($1, $2)", eventstore.MetadataFrom(ctx).Tenant, "forgot "+subject)
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, _ pgx.Tx, e projection.Event[deletionJoined]) error {
			if strings.HasPrefix(e.Payload.Note, "poison") && tenantColumn == "tenant" {
				return errors.New("cannot copy " + e.Payload.Note)
			}
			projection.Queue(ctx, "INSERT INTO "+name+" VALUES ($1, $2)", e.Metadata.Tenant, e.Payload.Note)
			return nil
		})},
	}
	if declare {
		p.Tables = []string{name}
	}
	return p
}

func deletionView(name string, version int, inline, global bool) projection.View[string, deletionMember] {
	return projection.View[string, deletionMember]{Name: name, Version: version, Inline: inline, Global: global, Events: deletionEvents,
		Folds: []projection.Fold[string, deletionMember]{projection.On(
			func(e projection.Event[deletionJoined]) string { return e.Stream.ID },
			func(m deletionMember, e projection.Event[deletionJoined]) deletionMember { return m.Evolve(e.Payload) })}}
}

// deletionDump returns the lines of a pg_dump that contain marker as text or in hexadecimal, by table.
func deletionDump(t *testing.T, pool *pgxpool.Pool, marker string) map[string][]string {
	found, err := pgserver.FindBinaries(t.Context())
	livetest.Check(t, err)
	dump, err := exec.CommandContext(t.Context(), filepath.Join(found[0].Dir, "pg_dump"), "--dbname="+pgtest.URL(pool)).Output()
	livetest.Check(t, err)
	lines, table := map[string][]string{}, ""
	for line := range strings.Lines(string(dump)) {
		if strings.HasPrefix(line, "COPY ") {
			if table = strings.Fields(line)[1]; strings.HasPrefix(table, "daybook.") { // merge table partitions
				table = strings.TrimRight(table, "_0123456789")
			}
		} else if strings.Contains(line, marker) || strings.Contains(line, hex.EncodeToString([]byte(marker))) {
			lines[table] = append(lines[table], line)
		}
	}
	return lines
}

// tenantTables returns the tables of these packages that have rows of tenants.
func tenantTables(owners ...string) (names []string) {
	for _, table := range inventory.Tables() {
		if table.TenantRows != "" && slices.Contains(owners, table.Owner) {
			names = append(names, table.Name)
		}
	}
	return names
}

// tenantRows returns the number of a tenant's rows in each table, according to the inventory.
func tenantRows(t *testing.T, pool *pgxpool.Pool, tenant string) map[string]int {
	counts := map[string]int{}
	for _, table := range inventory.Tables() {
		if table.TenantRows != "" {
			counts[table.Name] = livetest.QueryValue[int](t, pool, pgsql.Expand("SELECT count(*) FROM {schema}."+table.Name+" WHERE "+table.TenantRows, ""), tenant)
		}
	}
	return counts
}

func deletionVerify(t *testing.T, app *daybook.App) {
	t.Helper()
	store, err := app.Open(t.Context())
	livetest.Check(t, err)
	if defects, err := store.Check(t.Context(), 10); err != nil || len(defects) > 0 {
		t.Errorf("the store has the defects %v, %v", defects, err)
	}
}

// deletionTask fails for good, or is to be retried in an hour.
type deletionTask struct {
	Note  string
	Later bool
}

// deletionRelease is an App that uses every feature which stores a tenant's data. Some read models have the given version.
type deletionRelease struct {
	*daybook.App
	members *aggregate.Repository[deletionMember, deletionJoined]
	tickets *aggregate.Repository[int, seatTaken]
}

func newDeletionRelease(t *testing.T, pool *pgxpool.Pool, keyset string, broker *gochannel.GoChannel, version int, markers map[string]string) deletionRelease {
	app, members := deletionAppWith(t, pool, keyset)
	daybook.Command(app, "member.greet", members, deletionGreet.Decide)
	bus.Handle(app.Bus(), bus.TypeOf[deletionTask]("task", bus.WithoutKey()), func(_ context.Context, task deletionTask) (bus.Reply, error) {
		if task.Later {
			return bus.Reply{}, bus.RetryAfter(time.Hour, errors.New(task.Note))
		}
		return bus.Reply{}, bus.Permanent(errors.New(task.Note))
	})
	app.Project(deletionView("own", version, false, false), deletionView("own_inline", version, true, false), deletionView("shared", version, false, true),
		deletionCopy("notes", "tenant", true), deletionCopy("all_notes", "owner", true), deletionCopy("outside", "owner", false),
		window.New(window.Config[deletionMember]{Name: "hourly", Version: version, Events: seatEvents, Windows: window.Tumbling(time.Hour),
			Folds: []window.Fold[deletionMember]{window.On(
				func(e projection.Event[seatTaken]) (string, time.Time) { return e.Payload.Show, time.Unix(1, 0) },
				func(m deletionMember, _ projection.Event[seatTaken]) (deletionMember, error) { return m, nil })}}))
	type state struct{ ID, Note string }
	app.Sagas(saga.Define(saga.Process[state]{
		Name: "welcome", Version: 1, Events: deletionEvents,
		Start: saga.StartOn(func(e saga.Event[deletionJoined]) state { return state{e.Stream.ID, e.Payload.Note} }),
		Steps: []saga.Step[state]{
			{Name: "greet", Send: saga.Send(func(s state) (string, deletionGreet) { return s.ID, deletionGreet{s.Note} }), NothingToUndo: "test"},
		},
	}), saga.After("remind", time.Hour, seatEvents,
		saga.When(func(e saga.Event[seatTaken]) (string, deletionGreet) {
			return e.Stream.ID, deletionGreet{e.Payload.Seat}
		}), saga.Unless()))
	app.Schedule(schedule.Job{Name: "bill", Cron: "* * * * * *", EveryTenant: true, Attempts: 1, Run: func(_ context.Context, f schedule.Firing) error {
		return errors.New(markers[f.Tenant])
	}})
	var reported atomic.Bool
	app.Schedule(schedule.Job{Name: "report", Cron: "* * * * * *", Attempts: 1, Run: func(context.Context, schedule.Firing) error {
		if version == 2 && !reported.Swap(true) { // the job has no tenant, but reads the data of all
			return errors.New(markers["acme"])
		}
		return nil
	}})
	app.Relay(broker)
	latest := func(m inbox.Message) (string, int64, error) { return m.PartitionKey, 1, nil }
	app.Inbox(broker, inbox.Config{Name: "mail", Topic: "mail", Mode: inbox.Latest, Latest: latest}, func(_ context.Context, _ pgx.Tx, m inbox.Message) error {
		if m.Type == "poison" {
			return errors.New("cannot read " + m.PartitionKey)
		}
		return nil
	})
	return deletionRelease{app, members, daybook.Aggregate(app, ticketType)}
}

func TestDeletedTenantLeavesNoTrace(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const gone, kept = "M4RKgone", "M4RKkept"
	markers := map[string]string{"acme": gone, "acme-2": kept} // one name is a prefix of the other
	pool, keyset := newDatabase(t), filepath.Join(t.TempDir(), "keyset.json")
	livetest.Check(t, privacy.AddLocalKey(keyset))
	broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, watermill.NopLogger{})
	t.Cleanup(func() { _ = broker.Close() })
	livetest.Exec(t, pool, "CREATE SCHEMA IF NOT EXISTS readmodels")
	restricted := livetest.RuntimeRole(t, pool, "daybook", "ALTER DEFAULT PRIVILEGES IN SCHEMA readmodels GRANT SELECT, INSERT, UPDATE, DELETE ON TABLES")
	forEach := func(f func(ctx context.Context, marker string)) {
		for tenant, marker := range markers {
			f(eventstore.WithMetadata(t.Context(), eventstore.Metadata{Tenant: tenant, Actor: marker, CorrelationID: marker, Headers: map[string]string{"h": marker}}), marker)
		}
	}
	join := func(ctx context.Context, app deletionRelease, id string) eventstore.Token {
		reply, err := app.Send(ctx, id, deletionJoin{User: id, Email: "mail@" + id, Note: id}, bus.WithKey(id))
		livetest.Check(t, errors.Join(err, app.members.Snapshots().Rebuild(ctx, id)))
		return reply.Token
	}

	// The first release leaves erasures, and read models that the second retires.
	first := newDeletionRelease(t, pool, keyset, broker, 1, markers)
	livetest.Check(t, first.Migrate(t.Context()))
	acme, other := apptest.AddTenant(t, first.App, "acme"), apptest.AddTenant(t, first.App, "acme-2")
	apptest.Start(t, first.App)
	forEach(func(ctx context.Context, marker string) {
		for _, note := range []string{"a", "deleted", "forgotten"} {
			join(ctx, first, note+marker)
		}
		_, err := first.tickets.Handle(ctx, marker, func(int) ([]seatTaken, error) { return []seatTaken{{marker, marker}}, nil })
		livetest.Check(t, err)
	})
	livetest.Until(t, pool, "the sagas end", "SELECT count(ended_at) = 6 FROM daybook.sagas")
	livetest.Check(t, first.Erasures().Start(acme, erasure.Request{Tenant: "acme", Subject: "forgotten" + gone, Actor: gone, Reason: gone}))
	livetest.Check(t, first.Erasures().Start(acme, erasure.Request{Stream: "member-acme/deleted" + gone, Actor: gone, Reason: gone}))
	livetest.Until(t, pool, "the erasures complete", "SELECT count(completed_at) = 2 FROM daybook.erasures")
	first.Close()

	owner, app := newDeletionRelease(t, pool, keyset, broker, 2, markers), newDeletionRelease(t, restricted, keyset, broker, 2, markers)
	livetest.Check(t, owner.Migrate(t.Context()))
	livetest.Exec(t, pool, "GRANT ALL ON outside TO PUBLIC")
	livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	livetest.Until(t, pool, "the new versions are active", "SELECT count(*) = 4 FROM daybook.projection_versions WHERE version = 2 AND role = 'active'")
	var token eventstore.Token
	forEach(func(ctx context.Context, marker string) {
		if last := join(ctx, app, "poison"+marker); marker == gone {
			token = last
		}
		if _, err := app.Send(ctx, "a"+marker, deletionGreet{marker}, bus.WithKey("greet"+marker)); err == nil {
			t.Fatal("the greeting succeeded")
		}
		_, failed := app.Enqueue(ctx, "failed"+marker, deletionTask{Note: marker})
		_, queued := app.Enqueue(ctx, "queued"+marker, deletionTask{Note: marker, Later: true})
		livetest.Check(t, errors.Join(failed, queued, pgx.BeginFunc(ctx, restricted, func(tx pgx.Tx) error {
			return app.WithTx(tx).Publish(ctx, outbox.Message{Topic: "mail", Key: "good" + marker, Type: "good"}, outbox.Message{Topic: "mail", Key: "bad" + marker, Type: "poison"})
		})))
		for table, condition := range map[string]string{
			"letters AS l": "consumer = 'notes'", "letters": "type = 'poison'", "inbox_versions": "true", "failed_commands": "true", "schedule_firings": "true",
			"sagas": "key LIKE '%poison%' AND ended_at IS NOT NULL",
		} {
			livetest.Until(t, pool, table+" has the marker", "SELECT EXISTS (SELECT FROM (SELECT * FROM daybook."+table+" WHERE "+condition+") x WHERE strpos(x::text, $1) > 0)", marker)
		}
	})
	livetest.Until(t, pool, "the job without a tenant fails", "SELECT EXISTS (SELECT FROM daybook.schedule_firings WHERE job = 'report' AND state = 'failed')")
	before := deletionDump(t, pool, gone)
	for table := range strings.FieldsSeq(`daybook.events daybook.streams daybook.outcomes daybook.outbox daybook.operations daybook.sagas daybook.timers daybook.event_tags
daybook.subject_keys daybook.erasures daybook.stream_snapshots readmodels.own_v1 readmodels.own_v2 readmodels.own_inline_v1 readmodels.own_inline_v2
readmodels.shared_v1 readmodels.shared_v2 hourly_v1.hourly hourly_v2.hourly notes_v1.notes all_notes_v1.all_notes`) {
		if before[table] == nil {
			t.Errorf("the fixture leaves no marker in %s, only in %v", table, slices.Sorted(maps.Keys(before)))
		}
	}
	for table, n := range tenantRows(t, pool, "acme") {
		if n == 0 && before["daybook."+table] != nil {
			t.Errorf("%s has rows of the tenant, but its TenantRows finds none", table)
		}
	}
	keptBefore := deletionDump(t, pool, kept)
	secret := livetest.QueryColumn[string](t, pool, "SELECT encode(secret, 'hex') FROM daybook.tenants WHERE name = 'acme'")[0]
	const rebuildsSQL = `
SELECT (SELECT xmin::text FROM readmodels.own_v2 WHERE tenant = 'acme-2' AND note LIKE 'a%') || (SELECT max(xmin::text) FROM notes_v1.notes WHERE tenant = 'acme-2')`

	_, err := app.Tenants().Delete(t.Context(), "acme", "ops", "ticket 7")
	apptest.WantError(t, err, "daybook tenant suspend acme")
	_, err = app.Tenants().Delete(t.Context(), "acne", "ops", "ticket 7")
	wantIs(t, err, eventstore.ErrUnknownTenant)
	_, err = app.Forget(acme, "", "ops", "ticket 7")
	wantIs(t, err, eventstore.ErrInvalid)
	livetest.Check(t, app.Tenants().Suspend(t.Context(), "acme", "ops", "ticket 7"))
	rows := livetest.QueryColumn[string](t, pool, rebuildsSQL)

	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	status, err := app.Tenants().Delete(ctx, "acme", "ops", "ticket 7")
	for errors.Is(err, erasure.ErrPending) && ctx.Err() == nil { // only the owner can rebuild all_notes
		livetest.Check(t, owner.Migrate(ctx))
		status, err = app.Tenants().Delete(ctx, "acme", "ops", "ticket 7")
	}
	livetest.Check(t, err)
	if !status.Complete() || status.Events != 4 {
		t.Errorf("got %+v, want a complete deletion of 4 events", status)
	}
	var unchecked []string
	for _, f := range status.Findings() {
		unchecked = append(unchecked, f.Subject)
	}
	if slices.Sort(unchecked); !slices.Equal(unchecked, []string{"mail", "outbox-relay", "outside"}) {
		t.Errorf("the deletion reports copies in %q, want the inbox, the broker and the projection outside", unchecked)
	}
	_, err = pool.Exec(ctx, "DELETE FROM outside WHERE owner <> 'acme-2'")
	livetest.Check(t, err)
	for _, marker := range []string{gone, secret, "acme/"} {
		if found := deletionDump(t, pool, marker); len(found) > 0 {
			t.Errorf("%s remains in %v", marker, found)
		}
	}
	left := tenantRows(t, pool, "acme")
	for _, table := range inventory.Tables() {
		if action := table.Treatment(inventory.DeleteTenant).Action; action == inventory.Deleted && left[table.Name] > 0 {
			t.Errorf("%s still has %d rows of the tenant", table.Name, left[table.Name])
		}
	}
	keptAfter := deletionDump(t, pool, kept)
	for _, table := range slices.Sorted(maps.Keys(keptBefore)) {
		if table != "daybook.processes" && table != "readmodels.shared_v1" && len(keptAfter[table]) < len(keptBefore[table]) {
			t.Errorf("the other tenant had %d rows in %s, and has %d", len(keptBefore[table]), table, len(keptAfter[table]))
		}
	}
	if now := livetest.QueryColumn[string](t, pool, rebuildsSQL); !slices.Equal(now, rows) {
		t.Error("the other tenant's rows were rewritten")
	}
	if got, err := app.members.Load(other, "a"+kept); err != nil || got.State.Email != "mail@a"+kept {
		t.Errorf("the other tenant loads %+v, %v", got.State, err)
	}
	if _, err := deletionView("own", 2, false, false).Get(other, pool, "a"+kept, projection.AtLeast(token)); err != nil {
		t.Errorf("reading after a deleted event's token: %v", err)
	}
	deletionVerify(t, owner.App)
	_, err = app.members.Load(acme, "a"+gone)
	wantIs(t, err, eventstore.ErrUnknownTenant)
	wantIs(t, app.Tenants().Add(ctx, "acme"), eventstore.ErrUnknownTenant)
	if again, err := app.Tenants().Delete(ctx, "acme", "someone", "again"); err != nil || again.Reason != "ticket 7" {
		t.Errorf("repeating the deletion returned %+v, %v", again, err)
	}
}

func TestTenantRemovalResumesInBatches(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := newDatabase(t)
	app, members := deletionApp(t, pool)
	livetest.Check(t, app.Migrate(t.Context()))
	ctx := t.Context()
	run := func(sql string) error { _, err := pool.Exec(ctx, sql); return err }
	join := func(ctx context.Context) {
		t.Helper()
		reply, err := app.Send(ctx, "1", deletionJoin{User: "u1", Email: "ann@example.com"}, bus.WithKey("k"))
		if got, loadErr := members.Load(ctx, "1"); err != nil || reply.Repeated || reply.Version != 1 || got.State.Email != "ann@example.com" {
			t.Fatalf("joined with %+v, %v, and loaded %+v, %v", reply, err, got.State, loadErr)
		}
	}
	mover, restored := apptest.AddTenant(t, app, "mover"), apptest.AddTenant(t, app, "restored")
	join(mover)
	join(restored)
	livetest.Check(t, run(`
WITH heads AS (
  INSERT INTO daybook.streams (stream_id, version, partition)
  SELECT id, CASE n WHEN 1 THEN 10500 ELSE 1 END, daybook.partition_of(id, partitions)
    FROM daybook.store, generate_series(1, 1200) n, concat('bulk', n % 3, '-mover/', n) id RETURNING *)
INSERT INTO daybook.events (version, id, partition, flags, stream_id, type, tenant, data)
SELECT v, gen_random_uuid(), partition, 1 << 24, stream_id, 'bulk', 'mover', '' FROM heads, generate_series(1, version) v ORDER BY v`))
	var end int64
	livetest.Check(t, pool.QueryRow(ctx, "SELECT daybook.log_end(0)").Scan(&end))

	moved := erasure.Request{Tenant: "mover", Moved: true, Actor: "ops", Reason: "move"}
	apptest.WantError(t, app.Erasures().Start(ctx, moved), "has not left")
	apptest.WantError(t, run("SELECT daybook.remove_tenant('daybook_deletion-moved mover', 'streams')"), "is not being deleted")
	livetest.Check(t, run("UPDATE daybook.tenants SET state = 'left' WHERE name = 'mover'"))
	livetest.Check(t, app.Erasures().Start(ctx, moved))
	livetest.Check(t, run("SELECT daybook.remove_tenant('daybook_deletion-moved mover', 'streams')")) // and then the process dies
	if s, _, err := app.Erasures().OldestDeletion(ctx); err != nil || s.Tenant != "mover" || s.Events != 10_000 || len(s.Pending) == 0 {
		t.Errorf("after one batch, the status is %+v, %v", s, err)
	}
	deletionVerify(t, app)
	apptest.WantError(t, run("UPDATE daybook.tenants SET state = 'arriving' WHERE name = 'mover'"), "still being removed")

	// The list of a later store deletes a tenant that a restore has brought back.
	const list = `{"tenant":"restored","delete_tenant":true,"actor":"ops","reason":"ticket 7","requested_at":"2026-01-02T03:04:05Z"}` + "\n"
	if added, err := app.Erasures().Import(ctx, strings.NewReader(list+`{"tenant":"restored","subject":"u1","actor":"a","reason":"r"}`)); added != 1 || err != nil {
		t.Errorf("imported %d erasures, %v, want 1", added, err)
	}
	if s, err := app.Erasures().Forget(ctx, moved); err != nil || s.Events != 1+1199+10500 {
		t.Fatalf("removed %+v, %v", s, err)
	}
	_, err := app.Tenants().Delete(ctx, "restored", "ops", "again")
	livetest.Check(t, err)
	var exported bytes.Buffer
	if err := app.Erasures().Export(ctx, &exported); err != nil || exported.String() != list {
		t.Errorf("exported %s, %v, want %s", &exported, err, list)
	}
	got := livetest.QueryColumn[string](t, pool, fmt.Sprintf(`
SELECT name || ' ' || state FROM daybook.tenants UNION ALL SELECT stream_id FROM daybook.streams WHERE stream_id LIKE '%%/%%'
UNION ALL SELECT subject FROM daybook.subject_keys UNION ALL SELECT 'lost' WHERE daybook.log_end(0) < %[1]d OR NOT daybook.position_deleted(%[1]d) ORDER BY 1`, end))
	if want := []string{"mover left", "restored deleted"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	livetest.Check(t, run("UPDATE daybook.tenants SET state = 'active' WHERE name = 'mover'"))
	join(mover)
	deletionVerify(t, app)
}
