package tenants

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

func searchedMembers(name string, version int) projection.View[string, deletionMember] {
	return projection.View[string, deletionMember]{
		Name: name, Version: version, CompatibleWith: version - 1, Inline: name == "inline", Folds: projection.StateOf(deletionType), Search: []string{"email"},
	}
}

func searchedApp(t *testing.T, pool *pgxpool.Pool, kms privacy.KMS, views ...projection.Definition) *daybook.App {
	app := daybook.New(pool, daybook.Config{
		Tenants: true, MaxConns: 8, Privacy: privacy.Config{KMS: kms},
		Accept: []string{"erasure-unchecked:search/members", "deletion-unchecked:search/members"},
	})
	t.Cleanup(app.Close)
	daybook.Command(app, "member.join", daybook.Aggregate(app, deletionType), deletionJoin.Decide)
	app.Project(views...)
	return app
}

// joinAll uses each name as a stream's ID, as its subject and as a searched word.
func joinAll(t *testing.T, ctx context.Context, app *daybook.App, names ...string) {
	for _, name := range names {
		_, err := app.Send(ctx, name, deletionJoin{User: name, Email: name + "@example.com"})
		livetest.Check(t, err)
	}
	livetest.Check(t, apptest.WaitIdle(t, app))
}

// wantIndexed counts the GIN indexes of read models that have the bytes of word in their file.
func wantIndexed(t *testing.T, super *pgxpool.Pool, word string, want int) {
	t.Helper()
	livetest.Exec(t, super, "CHECKPOINT")
	got := livetest.QueryColumn[string](t, super, `
WITH indexes AS MATERIALIZED (
  SELECT c.oid::regclass::text AS name FROM pg_class c JOIN pg_am a ON a.oid = c.relam WHERE a.amname = 'gin' AND c.relnamespace = 'readmodels'::regnamespace)
SELECT name FROM indexes WHERE position($1::bytea IN pg_read_binary_file(pg_relation_filepath(name))) > 0`, []byte(word))
	if len(got) != want {
		t.Errorf("%q is in the indexes %q, want %d", word, got, want)
	}
}

// interruptReindex leaves an invalid copy of the search index of a table, with all its words.
func interruptReindex(t *testing.T, super *pgxpool.Pool, table string) {
	index := livetest.QueryValue[string](t, super, "SELECT indexname::text FROM pg_indexes WHERE tablename = $1 AND indexdef LIKE '%USING gin%'", table)
	reader, err := super.BeginTx(t.Context(), pgsql.SnapshotTx())
	livetest.Check(t, err)
	defer reader.Rollback(t.Context())
	conn, err := pgx.ConnectConfig(t.Context(), super.Config().ConnConfig)
	livetest.Check(t, err)
	defer conn.Close(t.Context())
	livetest.Exec(t, conn, "SET lock_timeout = '100ms'")
	if _, err := conn.Exec(t.Context(), "REINDEX INDEX CONCURRENTLY readmodels."+index); !pgsql.Is(err, pgsql.LockNotAvailable) {
		t.Fatalf("got %v, want a lock timeout", err)
	}
}

func TestErasedWordsLeaveTheSearchIndexes(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, erase := range map[string]func(context.Context, *daybook.App) (erasure.Status, error){
		"subject": func(ctx context.Context, app *daybook.App) (erasure.Status, error) {
			return app.Forget(ctx, "adalovelace", "test", "test")
		},
		"stream": func(ctx context.Context, app *daybook.App) (erasure.Status, error) {
			return app.DeleteStream(ctx, deletionType.Stream("adalovelace"), "test", "test")
		},
		"tenant": func(ctx context.Context, app *daybook.App) (erasure.Status, error) {
			if err := app.Tenants().Suspend(ctx, "acme", "test", "test"); err != nil {
				return erasure.Status{}, err
			}
			return app.Tenants().Delete(ctx, "acme", "test", "test")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			database := newDatabase(t)
			super := pgtest.Superuser(t, database)
			pool := ownerRole(t, database)
			kms := newKeyset(t)
			first := searchedApp(t, pool, kms, searchedMembers("members", 1))
			livetest.Check(t, first.Migrate(t.Context()))
			stop := livetest.Start(t, func(ctx context.Context) error { return first.Run(ctx) })
			acme := apptest.AddTenant(t, first, "acme")
			joinAll(t, acme, first, "adalovelace")
			globex := apptest.AddTenant(t, first, "globex")
			joinAll(t, globex, first, "gracehopper")
			stop()
			members := searchedMembers("members", 2)
			app := apptest.Start(t, searchedApp(t, pool, kms, members, searchedMembers("inline", 1)))
			livetest.Check(t, apptest.WaitIdle(t, app))
			wantIndexed(t, super, "adalovelace", 3)
			interruptReindex(t, super, "members_v2")

			if status, err := erase(acme, app); err != nil || len(status.Unchecked) > 0 {
				t.Fatalf("got %+v, %v, want nothing unchecked", status, err)
			}
			wantIndexed(t, super, "adalovelace", 0)
			if n, err := members.Count(globex, pool, projection.Query{Search: "grace"}); n != 1 || err != nil {
				t.Errorf("the search finds %d rows, %v, want 1", n, err)
			}
			comments := livetest.QueryColumn[string](t, super, `
SELECT coalesce(obj_description(oid, 'pg_class'), '') FROM pg_class WHERE relnamespace = 'readmodels'::regnamespace AND reloptions = '{fastupdate=off}'`)
			if !slices.Equal(comments, []string{"daybook", "daybook", "daybook"}) {
				t.Errorf("the indexes have the comments %q, want the three declared indexes", comments)
			}
		})
	}
}

func TestARestrictedErasureReportsTheSearchIndex(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	owner := newDatabase(t)
	super := pgtest.Superuser(t, owner)
	kms := newKeyset(t)
	members := searchedMembers("members", 1)
	installer := searchedApp(t, owner, kms, members)
	livetest.Check(t, installer.Migrate(t.Context()))
	role := livetest.RuntimeRole(t, owner, "daybook", "GRANT USAGE ON SCHEMA readmodels", "GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA readmodels")
	app := searchedApp(t, role, kms, members)
	livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	acme := apptest.AddTenant(t, installer, "acme")
	joinAll(t, acme, app, "adalovelace", "gracehopper")
	wantReported := func(want ...string) {
		t.Helper()
		found, err := app.Erasures().Findings(t.Context())
		var got []string
		for _, f := range found {
			got = append(got, f.Code+":"+f.Subject)
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("got the findings %q, %v, want %q", got, err, want)
		}
	}

	status, err := app.Forget(acme, "adalovelace", "test", "test")
	if err != nil || len(status.Unchecked) != 1 {
		t.Fatalf("got %+v, %v, want one unchecked place", status, err)
	}
	wantReported("erasure-unchecked:search/members")
	wantIndexed(t, super, "adalovelace", 1)
	_, remedy, _ := strings.Cut(status.Unchecked[0], ", run ")
	livetest.Exec(t, owner, remedy)
	wantIndexed(t, super, "adalovelace", 0)
	wantReported()

	_, err = app.DeleteStream(acme, deletionType.Stream("gracehopper"), "test", "test")
	livetest.Check(t, err)
	wantReported("deletion-unchecked:search/members")
	_, err = installer.DeleteStream(acme, deletionType.Stream("gracehopper"), "test", "test")
	livetest.Check(t, err)
	wantIndexed(t, super, "gracehopper", 0)
	wantReported()

	joinAll(t, acme, app, "alanturing")
	_, err = app.Forget(acme, "alanturing", "test", "test")
	livetest.Check(t, err)
	livetest.Exec(t, owner, "UPDATE daybook.erasures SET outside = '{}' WHERE subject = 'acme/alanturing'") // as b93cd91c completes it
	livetest.Exec(t, owner, "VACUUM FREEZE daybook.erasures")
	wantIndexed(t, super, "alanturing", 1)
	wantReported("erasure-unchecked:search/members")
	_, err = installer.Forget(acme, "alanturing", "test", "test")
	livetest.Check(t, err)
	wantIndexed(t, super, "alanturing", 0)
	wantReported()
}
