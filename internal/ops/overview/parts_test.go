package overview_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestLockedTableLeavesOtherPartsReadable(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newSystem(t)
	s.exec(build(1, "active", "auto"), died("true"))
	tx, err := s.owner.Begin(t.Context())
	livetest.Check(t, err)
	defer func() { _ = tx.Rollback(t.Context()) }()
	_, err = tx.Exec(t.Context(), "LOCK TABLE daybook.sagas")
	livetest.Check(t, err)

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	r, err := overview.Read(ctx, s.reader, "")
	livetest.Check(t, err)
	if p := r.Attention(); r.Has(overview.PartSagas) || len(p) != 2 || p[0].Kind != overview.WorkerMissing || p[1].Kind != overview.TableLocked {
		t.Errorf("got %+v, want the dead worker and the lock on the sagas", p)
	}
	livetest.Check(t, tx.Rollback(t.Context()))

	s.exec("ALTER TABLE segments RENAME TO hidden", job("report", "-1 hour", "0"))
	if r, err = new(overview.Monitor).ReadParts(ctx, s.reader, ""); err == nil || r.Has(overview.PartConsumers) || r.Schedules.Late.Count != 1 {
		t.Errorf("got %+v, error %v, want the schedules and an error", r, err)
	}
}

func TestReadWithoutNewTables(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	s.exec(build(1, "active", "auto"), "REVOKE ALL ON processes FROM "+livetest.QueryColumn[string](t, s.reader, "SELECT quote_ident(current_user)")[0])
	if p := s.read().Problems; len(p) != 1 || p[0].Severity != overview.Info || !strings.Contains(p[0].Remedy, "SELECT on daybook.processes") {
		t.Errorf("got %+v, want a note that names the grant", p)
	}
	s.exec("DROP TABLE processes CASCADE")
	if p := s.read().Problems; len(p) != 0 {
		t.Errorf("got %+v on an older schema, want no problem", p)
	}
}

// A function that is found before PostgreSQL's own makes the probe fail as it does on a full disk.
func TestFullDiskNeedsNoReport(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	s.exec(`CREATE FUNCTION generate_series(int, int) RETURNS SETOF int LANGUAGE plpgsql AS $$ BEGIN RAISE 'no space' USING ERRCODE = '53100'; END $$`)
	cfg := s.owner.Config()
	cfg.ConnConfig.RuntimeParams["search_path"] = "daybook, pg_catalog"
	s.reader = livetest.Connect(t, cfg)
	if severity, got := s.read().Headline(); severity != overview.Critical || got != "The database's disk is full." {
		t.Errorf("got %s %q, want the full disk", severity, got)
	}
}
