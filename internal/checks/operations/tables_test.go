package operations

import (
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/schema"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// exemption says why the features leave a table of the inventory empty.
type exemption struct {
	reason string
	// writtenBy is the operation whose test must write the table instead, if there is one.
	writtenBy string
}

var exemptions = map[string]exemption{
	"tenant_moves":       {"it records moves and adoptions", "move"},
	"carried_events":     {reason: "only the target of a move has rows, for the events whose dead letters have moved"},
	"arriving_work":      {reason: "only the target of a move has rows, during the pause"},
	"projection_pending": {"only an inline view that began on an existing log has a queue, and it empties that at once", "new version"},
	"suspects":           {reason: "it needs a process that dies, and no operation touches its hashes"},
}

// wantEveryTableFilled checks that the features have left rows of each tenant in every table.
func (w *world) wantEveryTableFilled() {
	pool := w.tenants[0].shop().pool
	for _, table := range schema.Tables() {
		filled := livetest.QueryValue[bool](w, pool, "SELECT EXISTS (SELECT FROM daybook."+table.Name+")")
		_, exempt := exemptions[table.Name]
		switch {
		case exempt && filled:
			w.Errorf("the fixture fills table %s: remove its exemption", table.Name)
		case exempt:
		case !filled:
			w.Errorf("the fixture leaves table %s empty: let a feature fill it", table.Name)
		case table.Name == "mirror_marks": // a tenant has rows only until they are sent, and every operation would wait for that
		case table.TenantRows != "":
			for _, t := range w.tenants {
				if len(t.rowsOf(pool, table)) == 0 {
					w.Errorf("table %s has no row of %s: let a feature fill it, or correct its TenantRows", table.Name, t.name)
				}
			}
		}
	}
}

// watchWrites returns a function that checks that the exempt tables of an operation have had a row meanwhile.
func (w *world) watchWrites(pool *pgxpool.Pool, op operation) (check func()) {
	var tables []string
	for table, e := range exemptions {
		if e.writtenBy == op.name {
			tables = append(tables, table)
			livetest.Exec(w, pool, fmt.Sprintf(`
CREATE SEQUENCE %[1]s_writes;
CREATE FUNCTION count_%[1]s() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM nextval('public.%[1]s_writes'); RETURN NULL; END $$;
CREATE TRIGGER count_writes AFTER INSERT ON daybook.%[1]s FOR EACH ROW EXECUTE FUNCTION count_%[1]s()`, table))
		}
	}
	return func() {
		for _, table := range tables {
			if !livetest.QueryValue[bool](w, pool, "SELECT is_called FROM "+table+"_writes") {
				w.Errorf("the test of %s never writes table %s", op.name, table)
			}
		}
	}
}
