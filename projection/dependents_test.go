package projection

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

const attachSQL = `
CREATE TABLE keys (key text COLLATE "C" PRIMARY KEY); INSERT INTO keys VALUES ('a'), ('b'), ('c');
CREATE TABLE fired (key text);
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.fired VALUES (NEW.key); RETURN NULL; END';
CREATE TRIGGER note AFTER INSERT ON {table} FOR EACH ROW EXECUTE FUNCTION note();
CREATE TRIGGER off AFTER INSERT ON {table} FOR EACH ROW EXECUTE FUNCTION note(); ALTER TABLE {table} DISABLE TRIGGER off;
CREATE PUBLICATION tally_v1 FOR TABLE {table} WHERE (sum > 0);
ALTER TABLE {table} REPLICA IDENTITY FULL, ADD CONSTRAINT small CHECK (sum < 1000), ADD CONSTRAINT known FOREIGN KEY (key) REFERENCES keys;
COMMENT ON TABLE {table} IS 'it''s tally_v1'; COMMENT ON COLUMN {table}.sum IS 'cents';
CREATE VIEW direct AS SELECT sum(sum)::int FROM {table}`

func (d deployment) hasAttachments(table string, sum int) {
	d.t.Helper()
	got := queryValue[string](d.owner, `
SELECT concat_ws('|', relreplident, obj_description(c.oid), (SELECT string_agg(description, '') FROM pg_description WHERE objoid = c.oid AND objsubid > 0),
         (SELECT string_agg(conname, ' ' ORDER BY conname) FROM pg_constraint WHERE conrelid = c.oid AND conname IN ('small', 'known')),
         (SELECT string_agg(concat(tgname, tgenabled), ' ' ORDER BY tgname) FROM pg_trigger WHERE tgrelid = c.oid AND NOT tgisinternal),
         (SELECT pg_get_expr(prqual, c.oid) FROM pg_publication_rel WHERE prrelid = c.oid))
  FROM pg_class c WHERE oid = $1::text::regclass`, table)
	if want := "f|it's tally_v1|cents|known small|daybook_truncateO noteO offD|(sum > 0)"; got != want {
		d.t.Errorf("%s has %q, want %q", table, got, want)
	}
	if got := queryValue[int](d.owner, "TABLE direct"); got != sum {
		d.t.Errorf("the view on the table shows %d, want %d", got, sum)
	}
}

func TestAttachmentsFollowANewVersionAndItsRollback(t *testing.T) {
	testscale.Long(t)
	d := ownTally(t)
	d.activate(tallyView(1))
	d.exec(strings.ReplaceAll(attachSQL, "{table}", "readmodels.tally_v1"))
	d.activate(tallyView(2))
	d.hasAttachments("readmodels.tally_v2", 20)
	token := d.append("c", added{5})
	d.wait(token, tallyView(1), tallyView(2))
	if got := queryValue[string](d.owner, "SELECT string_agg(key, ' ') FROM fired"); got != "c" {
		t.Errorf("the trigger fired for %q, want c once", got)
	}
	livetest.Check(t, versions.Rollback(t.Context(), d.pool, "daybook", "tally"))
	d.awaitActive(1)
	d.hasAttachments("readmodels.tally_v1", 15)
}

func TestAttachmentsFollowARebuildOfHandlers(t *testing.T) {
	testscale.Long(t)
	d := ownTally(t)
	d.activate(tallyHandlers(1))
	d.exec(strings.ReplaceAll(attachSQL, "{table}", "tally_v1.tally") + "; DELETE FROM tally_v1.tally WHERE key = 'b'")
	d.rebuild()
	d.awaitActive(1)
	d.hasAttachments("tally_v1.tally", 10)
}

func TestSchemaPublicationAndIdentityIndexFollow(t *testing.T) {
	testscale.Long(t)
	d := ownTally(t)
	d.activate(tallyHandlers(1))
	d.exec(`CREATE PUBLICATION whole FOR TABLES IN SCHEMA tally_v1;
		CREATE UNIQUE INDEX identity ON tally_v1.tally (id DESC); ALTER TABLE tally_v1.tally REPLICA IDENTITY USING INDEX identity`)
	d.rebuild()
	d.awaitActive(1)
	d.activate(tallyHandlers(2))
	got := queryValue[string](d.owner, `
SELECT string_agg(schemaname, ' ' ORDER BY schemaname) FROM pg_publication_tables
  JOIN pg_index ON indrelid = format('%I.%I', schemaname, tablename)::regclass AND indisreplident AND NOT indisprimary`)
	if got != "tally_v1 tally_v2" {
		t.Errorf("schemas published with their replica identity = %q, want both versions", got)
	}
}

func TestNewSetupDropsItsOwnConstraintsAndTriggers(t *testing.T) {
	testscale.Long(t)
	for name, forget := range map[string]string{"current": "SELECT", "installed by an earlier release": "COMMENT ON SCHEMA tally_v1 IS 'mine'"} {
		t.Run(name, func(t *testing.T) {
			d := ownTally(t)
			d.activate(tallyWith(1, `ALTER TABLE tally ADD CHECK (sum < 10), ADD UNIQUE (sum);
				CREATE TRIGGER quiet BEFORE UPDATE ON tally FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()`))
			d.exec(forget + "; ALTER TABLE tally_v1.tally ADD CONSTRAINT mine CHECK (sum < 100)")
			d.deploy(tallyHandlers(2))
			if name != "current" {
				d.awaitProblem("tally_v2.tally lacks constraint mine, constraint tally_sum_check1, constraint tally_sum_key, trigger quiet of tally_v1.tally")
				d.exec(`SELECT daybook.made_by_hand('tally_v1.tally', '{"constraint mine"}')`)
			}
			d.awaitActive(2)
			got := queryValue[string](d.owner, `
SELECT string_agg(name, ' ' ORDER BY name) FROM (SELECT conname, conrelid FROM pg_constraint WHERE contype <> 'n' UNION SELECT tgname, tgrelid FROM pg_trigger) o(name, rel)
 WHERE rel = 'tally_v2.tally'::regclass`)
			if got != "daybook_truncate mine tally_pkey tally_sum_check" {
				t.Errorf("version 2 has unexpected constraints and triggers: %q", got)
			}
			comment := queryValue[string](d.owner, "SELECT obj_description('tally_v1'::regnamespace)")
			if strings.HasPrefix(comment, "mine\n") != (name != "current") || strings.Count(comment, "daybook {") != 1 {
				t.Errorf("unexpected schema comment %q", comment)
			}
		})
	}
}

func TestUnknownObjectsBlockSwitchOnlyIfMissing(t *testing.T) {
	testscale.Long(t)
	const forget, trigger = "COMMENT ON SCHEMA tally_v1 IS NULL;", " BEFORE UPDATE ON tally FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger();"
	const setup = "CREATE TRIGGER quiet" + trigger + onlyB
	for name, c := range map[string]struct {
		next           Definition // without next, version 1 is rebuilt
		byHand, blocks string
		follow, want   string
	}{
		"all present": {next: tallyWith(2, setup), want: "only_b quiet"},
		"renamed":     {next: tallyWith(2, "CREATE TRIGGER silent"+trigger), blocks: "lacks trigger quiet of", follow: "{}", want: "only_b silent"},
		"made by hand": {next: tallyWith(2, setup), byHand: "CREATE POLICY small ON tally_v1.tally AS RESTRICTIVE USING (sum < 5)",
			blocks: "lacks policy small of", follow: `{"policy small"}`, want: "only_b quiet small"},
		"same Setup": {byHand: "SET LOCAL search_path = tally_v1; CREATE TRIGGER mine" + trigger, want: "mine only_b quiet"},
	} {
		t.Run(name, func(t *testing.T) {
			d, version := ownTally(t), 2
			d.activate(tallyWith(1, setup))
			if d.exec(forget + c.byHand); c.next != nil {
				d.deploy(c.next)
			} else {
				version = 1
				d.rebuild()
			}
			if c.blocks != "" {
				d.awaitProblem(c.blocks)
				d.awaitProblem(`made_by_hand('tally_v1.tally', '{"`)
				d.exec("SELECT daybook.made_by_hand('tally_v1.tally', '" + c.follow + "')")
			}
			d.awaitActive(version)
			got := queryValue[string](d.owner, `
SELECT string_agg(name, ' ' ORDER BY name) FROM (SELECT polname, polrelid FROM pg_policy UNION SELECT tgname, tgrelid FROM pg_trigger WHERE tgname <> 'daybook_truncate') o(name, rel)
 WHERE rel = format('tally_v%s.tally', $1::int)::regclass`, version)
			if got != c.want {
				t.Errorf("the active table has %q, want %q", got, c.want)
			}
		})
	}
}

func TestAttachmentsFollowLegacyView(t *testing.T) {
	testscale.Long(t)
	d := ownTally(t)
	d.activate(tallyView(1))
	d.exec(strings.ReplaceAll(attachSQL, "{table}", "readmodels.tally_v1") + "; COMMENT ON INDEX readmodels.tally_v1_pkey IS NULL")
	d.activate(tallyView(2))
	d.hasAttachments("readmodels.tally_v2", 20)
}

func TestUnmovableDependentsBlockSwitch(t *testing.T) {
	testscale.Long(t)
	type blocker struct{ create, name, drop string }
	for name, c := range map[string]struct {
		first, next Definition // without next, first is rebuilt
		blockers    []blocker  // in the order in which they are reported
	}{
		"the table of a view": {counts("tally"), tallyView(2), []blocker{
			{"ALTER TABLE readmodels.tally_v1 ADD CONSTRAINT some_events CHECK (events > 0)", "constraint some_events", "ALTER TABLE readmodels.tally_v1 DROP CONSTRAINT some_events"},
			{`CREATE TABLE notes (key text COLLATE "C" REFERENCES readmodels.tally_v1)`, "notes_key_fkey", "DROP TABLE notes"},
		}},
		"its SQL view": {counts("tally"), tallyView(2), []blocker{
			{"CREATE FUNCTION top() RETURNS SETOF readmodels.tally LANGUAGE sql AS 'TABLE readmodels.tally'", "function public.top()", "DROP FUNCTION top"},
			{"CREATE MATERIALIZED VIEW cached AS SELECT sum FROM readmodels.tally", "materialized view public.cached", "DROP MATERIALIZED VIEW cached"},
		}},
		"a rebuilt schema": {tallyHandlers(1), nil, []blocker{
			{"CREATE VIEW tally_v1.report AS TABLE tally_v1.tally", "view tally_v1.report", "DROP VIEW tally_v1.report"},
			{"CREATE TABLE notes (id int REFERENCES tally_v1.tally)", "notes_id_fkey", "DROP TABLE notes"},
		}},
	} {
		t.Run(name, func(t *testing.T) {
			d := ownTally(t)
			d.activate(c.first)
			for _, b := range c.blockers {
				d.exec(b.create)
			}
			version := 1
			if c.next == nil {
				d.rebuild()
			} else {
				version = 2
				d.deploy(c.next)
			}
			for _, b := range c.blockers {
				d.awaitProblem(b.name)
				d.awaitSum(10, 10)
				d.exec(b.drop)
			}
			d.awaitActive(version)
		})
	}
}

func TestNewColumnsAreAppendedToTheSQLView(t *testing.T) {
	testscale.Long(t)
	type wider struct{ Currency, Sum int64 }
	d := ownTally(t)
	d.activate(tallyView(1))
	d.exec(`CREATE MATERIALIZED VIEW cached AS TABLE readmodels.tally;
		CREATE FUNCTION total() RETURNS int BEGIN ATOMIC SELECT sum(sum) FROM readmodels.tally; END`)
	d.activate(View[string, wider]{Name: "tally", Version: 2, Events: testEvents, Folds: []Fold[string, wider]{
		On(ByStream, func(s wider, e Event[added]) wider { return wider{978, s.Sum + 2*e.Payload.N} }),
	}})
	if got := queryValue[string](d.owner, "SELECT concat(t, total()) FROM readmodels.tally t WHERE key = 'b'"); got != "(b,14,978)20" {
		t.Errorf("got %s, want (b,14,978)20", got)
	}
}

func TestSQLViewKeepsAttachmentsWhenColumnsAreRemoved(t *testing.T) {
	testscale.Long(t)
	d := ownTally(t)
	d.activate(counts("tally"))
	a := newAnalyst(d.owner)
	a.exec(`COMMENT ON VIEW readmodels.tally IS 'sums'; ALTER VIEW readmodels.tally OWNER TO {role}; GRANT SELECT ON readmodels.tally_v1 TO {role}`)
	d.activate(tallyView(2))
	got := queryValue[string](d.owner, "SELECT obj_description(oid) || relowner::regrole FROM pg_class WHERE oid = 'readmodels.tally'::regclass")
	if got != "sums"+a.name {
		t.Errorf("got comment and owner %s, want both preserved", got)
	}
	a.reads("readmodels.tally", 20)
}

func TestObjectsOfOtherRolesBlockSwitch(t *testing.T) {
	testscale.Long(t)
	admin := ownTally(t).fixture
	database := pgsql.Quote(queryValue[string](admin, "SELECT current_database()"))
	pool := livetest.RuntimeRole(t, admin.pool, "", "GRANT CREATE ON DATABASE "+database)
	w := &fixture{t, pool, livetest.Store(t, pool, pgstore.Config{})}
	d := deployment{fixture: w, owner: w}
	d.activate(counts("tally"))
	a := newAnalyst(admin)
	a.exec(`GRANT SELECT ON readmodels.tally TO {role}; CREATE VIEW report AS SELECT sum FROM readmodels.tally; ALTER VIEW report OWNER TO {role};
		CREATE PUBLICATION feed FOR TABLE readmodels.tally_v1`)
	d.exec(`ALTER TABLE readmodels.tally_v1 ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
		CREATE POLICY work ON readmodels.tally_v1 TO CURRENT_USER USING (true); CREATE POLICY only_b ON readmodels.tally_v1 USING (key = 'b')`)
	d.deploy(tallyView(2))
	a.reads("report", 7)
	d.awaitProblem("publication feed")
	admin.exec("ALTER PUBLICATION feed ADD TABLE readmodels.tally_v2")
	d.awaitProblem("public.report depends on readmodels.tally")
	admin.exec("DROP VIEW report")
	d.awaitSum(10, 20)
	a.reads("readmodels.tally", 14)
}
