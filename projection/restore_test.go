package projection

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// PostgreSQL prints each of these objects differently once it has been dumped and restored.
const (
	sizeColumn    = "ALTER TABLE tally ADD size varchar(10), ADD at timestamptz;"
	ownPolicy     = "CREATE POLICY own ON tally USING (size IN ('s', 'l'));"
	reprintedOnes = sizeColumn + ownPolicy + `
ALTER TABLE tally ADD CHECK (size IN ('s', 'l')), ADD CONSTRAINT ranged CHECK (sum BETWEEN 0 AND 50 AND id > 0),
  ADD CONSTRAINT lone EXCLUDE (size WITH =) WHERE (size IN ('s', 'l'));
CREATE POLICY related ON tally USING (EXISTS (SELECT FROM pg_class c WHERE c.relname = tally.key AND tally.size IN ('s', 'l')));
CREATE TRIGGER quiet BEFORE UPDATE ON tally FOR EACH ROW WHEN (NEW.size IN ('s', 'l')) EXECUTE FUNCTION suppress_redundant_updates_trigger();
CREATE RULE keep AS ON DELETE TO tally WHERE OLD.size IN ('s', 'l') DO INSTEAD NOTHING;`
	recentOnly = "ALTER TABLE tally ADD CONSTRAINT recent CHECK (at > '2020-01-01 00:00Z');"
	byHand     = `ALTER TABLE tally_v1.tally ADD CONSTRAINT mine CHECK (size NOT IN ('xs', 'xl'));
CREATE INDEX ON tally_v1.tally (key) WHERE size IN ('s', 'l');`
)

// objectsOf lists the constraints, triggers, rules and policies of a table.
func (d deployment) objectsOf(table string) string {
	return queryValue[string](d.owner, `
SELECT string_agg(name, ' ' ORDER BY name)
  FROM (SELECT conname, conrelid FROM pg_constraint WHERE contype NOT IN ('n', 'p') UNION SELECT tgname, tgrelid FROM pg_trigger WHERE tgname <> 'daybook_truncate'
        UNION SELECT rulename, ev_class FROM pg_rewrite UNION SELECT polname, polrelid FROM pg_policy) o(name, rel)
 WHERE rel = $1::text::regclass`, table)
}

// restore copies a database with pg_dump and pg_restore. Sessions of the copy have another time zone.
func restore(t *testing.T, from *pgxpool.Pool, dumpFlags ...string) *pgxpool.Pool {
	t.Helper()
	installed, err := pgserver.FindBinaries(t.Context())
	livetest.Check(t, err)
	run := func(input []byte, program string, args ...string) []byte {
		var stderr bytes.Buffer
		cmd := exec.CommandContext(t.Context(), filepath.Join(installed[0].Dir, program), args...)
		cmd.Stdin = bytes.NewReader(input)
		cmd.Stderr = &stderr
		output, err := cmd.Output()
		if err != nil {
			t.Fatalf("%s: %v: %s", program, err, &stderr)
		}
		return output
	}
	to := pgtest.Empty(t, pgtest.WithPoolConfig(func(cfg *pgxpool.Config) { cfg.ConnConfig.RuntimeParams["timezone"] = "Asia/Tokyo" }))
	run(run(nil, "pg_dump", append(dumpFlags, "-Fc", "-Z0", pgtest.URL(from))...), "pg_restore", "-1", "-d", pgtest.URL(to))
	_, err = pgstore.SetEpoch(t.Context(), to, "", pgstore.EpochKeep)
	livetest.Check(t, err)
	return to
}

func ownedBy(t *testing.T, pool *pgxpool.Pool) deployment {
	w := openFixture(t, pool)
	return deployment{fixture: w, owner: w}
}

// storeDigests gives version 1 the record that release b12a9cb stores after Setup. It uses that release's function.
func (d deployment) storeDigests() {
	released, err := os.ReadFile("../eventstore/postgres/migrations/017_access_and_history.sql")
	livetest.Check(d.t, err)
	_, function, _ := strings.Cut(string(released), "CREATE FUNCTION {schema}.attachments")
	function, _, _ = strings.Cut(function, "END $$;")
	d.exec("DROP TRIGGER daybook_truncate ON tally_v1.tally") // that release did not create it
	d.exec("CREATE FUNCTION released" + strings.ReplaceAll(function, "{schema}", "daybook") + `END $$;
SELECT daybook.remembered('tally_v1.tally', 'tally_v1', 'declared', ARRAY(SELECT digest FROM released('tally_v1.tally', 'tally_v1', 'tally_v1.tally', 'tally_v1')))`)
}

func TestObjectsOfSetupStayBehindAfterARestore(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, c := range map[string]struct {
		digests, converted bool
		blocks             string
	}{
		"current record":                     {},
		"digests converted before a restore": {digests: true, converted: true},
		// Nothing tells the time zone in which the digest of recent was made.
		"digests converted after a restore": {digests: true, blocks: "lacks constraint mine, constraint recent of tally_v1.tally"},
	} {
		t.Run(name, func(t *testing.T) {
			d := ownTally(t)
			first := tallyWith(1, reprintedOnes+recentOnly)
			d.install(first)
			if c.digests {
				d.storeDigests()
			}
			d.exec(byHand + "ALTER TABLE tally_v1.tally ADD CONSTRAINT plain CHECK (sum < 99)")
			if c.converted {
				d.install(first)
			}
			d = ownedBy(t, restore(t, d.pool))
			d.activate(first)
			d.deploy(tallyWith(2, sizeColumn+"CREATE POLICY other ON tally USING (true)"))
			if c.blocks != "" {
				d.awaitProblem(c.blocks)
				d.exec(`SELECT daybook.made_by_hand('tally_v1.tally', '{"constraint mine"}')`)
			}
			d.awaitActive(2)
			if got, want := d.objectsOf("tally_v2.tally"), "mine other plain tally_sum_check"; got != want {
				t.Errorf("version 2 has %q, want %q", got, want)
			}
		})
	}
}

// The digests of lists and ranges are recognized after a restore, so that the switch needs no decision.
func TestDigestsOfARestoredStoreKeepTheirMeaning(t *testing.T) {
	testscale.Long(t)
	d := ownTally(t)
	d.install(tallyWith(1, reprintedOnes))
	d.storeDigests()
	d.exec(byHand)
	d = ownedBy(t, restore(t, d.pool))
	d.activate(tallyWith(2, sizeColumn+"CREATE POLICY other ON tally USING (true)"))
	if got, want := d.objectsOf("tally_v2.tally"), "mine other tally_sum_check"; got != want {
		t.Errorf("version 2 has %q, want %q", got, want)
	}
}

func TestChangesByHandFollowAfterARestore(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, digests := range map[string]bool{"current record": false, "digests": true} {
		t.Run(name, func(t *testing.T) {
			d := ownTally(t)
			d.install(tallyWith(1, reprintedOnes))
			if digests {
				d.storeDigests()
			}
			d.exec("ALTER POLICY own ON tally_v1.tally USING (size IN ('s', 'm')); DROP POLICY related ON tally_v1.tally")
			d = ownedBy(t, restore(t, d.pool))
			d.activate(tallyWith(2, reprintedOnes))
			policies := queryValue[string](d.owner, "SELECT string_agg(policyname || qual, ' ') FROM pg_policies WHERE schemaname = 'tally_v2'")
			if !strings.Contains(policies, "'m'") || strings.Contains(policies, "related") {
				t.Errorf("version 2 has the policies %s, want only the changed one", policies)
			}
		})
	}
}

// A copy of an object is printed like a restored one, and so differently from its original.
func TestCopiesOfObjectsMatchTheirOriginals(t *testing.T) {
	testscale.Long(t)
	d := ownTally(t)
	d.install(tallyWith(1, sizeColumn))
	d.exec(byHand + "CREATE PUBLICATION sized FOR TABLE tally_v1.tally WHERE (sum BETWEEN 0 AND 50 AND id > 0) WITH (publish = 'insert')")
	d.install(tallyWith(2, sizeColumn))
	const follow = `SELECT daybook.inherit('tally_v1.tally', 'tally_v1', 'tally_v2.tally', 'tally_v2', 3), daybook.copy_indexes('tally_v1.tally', 'tally_v2.tally')`
	const countSQL = `
SELECT concat_ws(' ', (SELECT count(*) FROM pg_index WHERE indrelid = t AND indpred IS NOT NULL),
         (SELECT count(*) FROM pg_constraint WHERE conrelid = t AND conname = 'mine'), (SELECT count(*) FROM pg_publication_rel WHERE prrelid = t))
  FROM to_regclass('tally_v2.tally') t`
	d.exec(follow)
	d.exec(follow)
	if got := queryValue[string](d.owner, countSQL); got != "1 1 1" {
		t.Errorf("copies of the index, constraint and publication: %s, want 1 1 1", got)
	}
	d.exec("ALTER TABLE tally_v1.tally DROP CONSTRAINT mine; ALTER PUBLICATION sized DROP TABLE tally_v1.tally")
	d.exec(follow)
	if got := queryValue[string](d.owner, countSQL); got != "1 0 0" {
		t.Errorf("after dropping two originals: %s, want 1 0 0", got)
	}
}
