package tenants

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/base/inner"
	inventory "github.com/daybook-go/daybook/internal/store/schema"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

// deletionCopy returns a projection that copies notes to a table.
func deletionCopy(name, tenantColumn string, declare bool) projection.Projection {
	p := projection.Projection{
		Name: name, Version: 1, ForeignTables: true, Effects: projection.FromBeginning, Events: deletionEvents, Global: tenantColumn != "tenant",
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, fmt.Sprintf("CREATE TABLE %s (%s text, note text)", name, tenantColumn))
			return err
		},
		OnForget: func(ctx context.Context, tx pgx.Tx, subject string) error {
			_, err := tx.Exec(ctx, "INSERT INTO "+name+" VALUES ($1, $2)", eventstore.MetadataFrom(ctx).Tenant, "forgot "+subject)
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, _ pgx.Tx, e projection.Event[deletionJoined]) error {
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
	return projection.View[string, deletionMember]{Name: name, Version: version, CompatibleWith: version - 1, Inline: inline, Global: global, Events: deletionEvents,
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

func deletionVerify(t *testing.T, app *daybook.App) {
	t.Helper()
	store, err := app.Open(t.Context())
	livetest.Check(t, err)
	if defects, err := store.Check(t.Context(), 10); err != nil || len(defects) > 0 {
		t.Errorf("the store has the defects %v, %v", defects, err)
	}
}

func TestTenantDeletionRefusesMistakesAndNamesWhatRemains(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx := t.Context()
	app, members := deletionApp(t, newDatabase(t))
	app.Project(deletionCopy("outside", "owner", false))
	apptest.Start(t, app)
	acme := apptest.AddTenant(t, app, "acme")
	_, err := app.Send(acme, "1", deletionJoin{User: "u1", Email: "ann@example.com"})
	livetest.Check(t, errors.Join(err, apptest.WaitIdle(t, app)))

	_, err = app.Tenants().Delete(ctx, "acme", "ops", "ticket 7")
	apptest.WantError(t, err, "daybook tenant suspend acme")
	_, err = app.Tenants().Delete(ctx, "acne", "ops", "ticket 7")
	wantIs(t, err, eventstore.ErrUnknownTenant)
	_, err = app.Forget(acme, "", "ops", "ticket 7")
	wantIs(t, err, eventstore.ErrInvalid)

	livetest.Check(t, app.Tenants().Suspend(ctx, "acme", "ops", "ticket 7"))
	status, err := app.Tenants().Delete(ctx, "acme", "ops", "ticket 7")
	if found := status.Findings(); !errors.Is(err, daybook.ErrFinding) || len(found) != 1 || found[0].Subject != "outside" {
		t.Errorf("the deletion reports %v, %v, want the projection without Tables", found, err)
	}
	_, err = members.Load(acme, "1")
	wantIs(t, err, eventstore.ErrUnknownTenant)
	wantIs(t, app.Tenants().Add(ctx, "acme"), eventstore.ErrUnknownTenant)
	if again, err := app.Tenants().Delete(ctx, "acme", "someone", "again"); !errors.Is(err, daybook.ErrFinding) || again.Reason != "ticket 7" {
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
	if s, _, err := inner.Of(app.Erasures()).OldestDeletion(ctx); err != nil || s.Tenant != "mover" || s.Events != 10_000 || len(s.Pending) == 0 {
		t.Errorf("after one batch, the status is %+v, %v", s, err)
	}
	deletionVerify(t, app)
	apptest.WantError(t, run("UPDATE daybook.tenants SET state = 'arriving' WHERE name = 'mover'"), "still being removed")

	// The list of a later store deletes a tenant that a restore has brought back.
	const list = `{"tenant":"restored","delete_tenant":true,"actor":"ops","reason":"ticket 7","requested_at":"2026-01-02T03:04:05Z"}` + "\n"
	if added, err := app.Erasures().Import(ctx, strings.NewReader(list+`{"tenant":"restored","subject":"u1","actor":"a","reason":"r"}`)); added != 1 || err != nil {
		t.Errorf("imported %d erasures, %v, want 1", added, err)
	}
	if s, err := app.Erasures().Await(ctx, moved); err != nil || s.Events != 1+1199+10500 {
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
