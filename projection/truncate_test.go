package projection

import (
	"context"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// refusesTruncate checks that sql fails, and that the error names the rebuild of the projection.
func (w *fixture) refusesTruncate(sql, name string) {
	w.t.Helper()
	_, err := w.pool.Exec(w.t.Context(), sql)
	if !pgsql.Is(err, "DB013") || !strings.Contains(err.Error(), "`daybook projection rebuild "+name+"`") {
		w.t.Errorf("%s: got %v, want a refusal that names the rebuild of %s", sql, err, name)
	}
}

func TestTruncateOfAViewIsRefused(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	paid := scaledSums("paid", ByStream, 1)
	inline := scaledSums("inline", ByStream, 1)
	inline.Inline = true
	w := newFixture(t, paid, inline)
	livetest.Check(t, w.runner(Config{}, paid).catchUp(t.Context(), w.append("a", added{100})))
	w.exec(`CREATE TABLE accounts (key text COLLATE "C" PRIMARY KEY); INSERT INTO accounts VALUES ('a');
		ALTER TABLE readmodels.paid_v1 ADD FOREIGN KEY (key) REFERENCES accounts`)

	w.refusesTruncate("TRUNCATE readmodels.paid_v1", "paid")
	w.refusesTruncate("TRUNCATE accounts, readmodels.paid_v1", "paid")
	w.refusesTruncate("TRUNCATE accounts CASCADE", "paid")
	w.refusesTruncate(`SELECT set_config('search_path', '"readmodels"', true); TRUNCATE paid_v1`, "paid")
	w.refusesTruncate("TRUNCATE readmodels.inline_v1", "inline")

	token := w.append("a", added{100})
	livetest.Check(t, w.runner(Config{}, paid).catchUp(t.Context(), token))
	wantRow(t, w.pool, paid, 200, AtLeast(token))

	w.exec("SET LOCAL daybook.allow_truncate = on; TRUNCATE readmodels.paid_v1")
	w.refusesTruncate("TRUNCATE readmodels.paid_v1", "paid")
	wantAudit(t, "after a TRUNCATE on purpose", w.auditor(paid, 0), "1 of 1")
	livetest.Check(t, versions.Rebuild(t.Context(), w.pool, "daybook", "paid"))
	w.refusesTruncate(`TRUNCATE readmodels."paid_v1$next"`, "paid")
	w.start(w.runner(Config{}, paid))
	livetest.Until(t, w.pool, "the switch", "SELECT min(version) > 0 FROM daybook.projection_versions")
	wantRow(t, w.pool, paid, 200, AtLeast(token))

	// DELETE is not refused, because the folds and the repairs use it.
	w.exec("DELETE FROM readmodels.paid")
	w.wait(w.append("a", added{100}), paid)
	wantAudit(t, "after a DELETE and a further event", w.auditor(paid, 0), "1 of 1")
}

// latestOnly keeps only the last event. Its handler truncates one table directly, and another in a function that has
// its own search path.
func latestOnly(version int) Projection {
	p := tallyWith(version, `CREATE TABLE scratch (n int) PARTITION BY LIST (n); CREATE TABLE scratch_rest PARTITION OF scratch DEFAULT;
		CREATE FUNCTION clear(rel regclass) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog AS $$ BEGIN EXECUTE 'TRUNCATE ' || rel; END $$`)
	truncate := Handle(func(ctx context.Context, tx pgx.Tx, _ Event[added]) error {
		_, err := tx.Exec(ctx, "TRUNCATE tally; SELECT clear('scratch')")
		return err
	})
	p.Handlers = append([]Handler{truncate}, p.Handlers...)
	return p
}

func TestOnlyItsOwnHandlersTruncateAProjection(t *testing.T) {
	testscale.Long(t)
	d := ownTally(t)
	d.activate(latestOnly(1))
	d.rebuild()
	d.awaitActive(1)
	d.refusesTruncate("TRUNCATE tally_v1.tally", "tally")
	d.activate(latestOnly(2))
	if got := queryValue[int](d.owner, tallySQL); got != 14 {
		t.Errorf("the sum is %d, want 14 from the last event alone", got)
	}
	for _, table := range []string{"tally_v1.tally", "tally_v2.tally", "tally_v2.scratch", "tally_v2.scratch_rest"} {
		d.refusesTruncate("TRUNCATE "+table, "tally")
	}
	d.refusesTruncate(`SET LOCAL search_path = "tally_v2"; TRUNCATE tally`, "tally")
	d.refusesTruncate(`SELECT set_config('search_path', '"tally_v2", public', true); TRUNCATE tally`, "tally")
}

func TestInstallGuardsExistingTablesWithoutWaitingForABusyOne(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	defs := []Definition{counts("busy"), counts("idle"), tallyHandlers(1)}
	w := newFixture(t, defs...)
	for _, table := range []string{"readmodels.busy_v1", "readmodels.idle_v1", "tally_v1.tally"} {
		w.exec("DROP TRIGGER daybook_truncate ON " + table)
	}
	writer, err := w.pool.Begin(t.Context())
	livetest.Check(t, err)
	defer func() { _ = writer.Rollback(context.Background()) }()
	_, err = writer.Exec(t.Context(), "DELETE FROM readmodels.busy_v1")
	livetest.Check(t, err)

	w.install(defs...)
	w.refusesTruncate("TRUNCATE readmodels.idle_v1", "idle")
	w.refusesTruncate("TRUNCATE tally_v1.tally", "tally")

	livetest.Check(t, writer.Commit(t.Context()))
	w.install(defs...)
	w.refusesTruncate("TRUNCATE readmodels.busy_v1", "busy")
}
