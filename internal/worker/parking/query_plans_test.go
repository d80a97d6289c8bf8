package parking_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// Every statement uses its intended index, even with a generic plan and with tables that were analysed while empty.
func TestStatementsUseTheirIndexes(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	ctx := context.Background()
	conn, err := pool.Acquire(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Release()
	exec := func(sql string) {
		t.Helper()
		livetest.Exec(t, conn, sql)
	}
	now := time.Now()
	for _, analysed := range []bool{false, true} {
		if analysed {
			exec("VACUUM ANALYZE")
		}
		exec("SET enable_seqscan = off")
		exec("SET plan_cache_mode = force_generic_plan")
		for name, c := range map[string]struct {
			sql   string
			index []string
			args  []any
		}{
			"update key":    {parking.UpdateKeySQL, []string{"parked_pkey", "Tid Scan"}, []any{"c", 1, "", "s", "parked", nil, int64(1), int64(1), int64(0), int64(0), int64(0)}},
			"delete key":    {parking.DeleteKeySQL, []string{"parked_pkey", "Tid Scan"}, []any{"c", 1, "", "s"}},
			"count skipped": {parking.CountSkippedSQL, []string{"parked_pkey", "Tid Scan"}, []any{"c", 1, []string{""}, []string{"s"}, []int64{1}, []int64{1}}},
			"open":          {parking.OpenDeadLetterSQL, []string{"letters_open"}, []any{"c", 1, "", "s"}},
			"closed":        {parking.CloseSQL, []string{"letters_pkey"}, []any{uuid.New(), now, "applied"}},
			"failed":        {parking.FailedSQL, []string{"letters_pkey"}, []any{uuid.New(), "parked", "permanent", 1, "f", []string{}, now, "h", "p"}},
			"held":          {parking.HeldSQL, []string{"held_pkey"}, []any{"c", 1, "", "s", 10}},
			"drop":          {parking.DropHeldSQL, []string{"held_pkey"}, []any{"c", 1, "", "s", int64(1)}},
			"poll redrives": {parking.PollRedrivesSQL, []string{"redrives_running", "redrive_items_"}, []any{"c", 1, 0, 0, 63, now, 10}},
			"item":          {parking.ItemSQL, []string{"redrives_pkey", "redrive_items_"}, []any{uuid.New(), 1}},
			"begin":         {parking.BeginSQL, []string{"redrives_pkey", "redrive_items_"}, []any{uuid.New(), 1, now}},
			"end":           {parking.EndSQL, []string{"redrive_items_"}, []any{uuid.New(), 1, "failed", now}},
			"count outcome": {parking.CountOutcomeSQL, []string{"redrives_pkey"}, []any{uuid.New(), 1, "failed", now}},
			"done":          {parking.DoneSQL, []string{"redrives_pkey", "redrive_items_"}, []any{uuid.New(), now}},
		} {
			lines := livetest.QueryColumn[string](t, conn, "EXPLAIN "+pgsql.Expand(c.sql, "daybook"), c.args...)
			plan := strings.Join(lines, "\n")
			for _, want := range c.index {
				if !strings.Contains(plan, want) {
					t.Errorf("%s (analysed: %t) does not use %s:\n%s", name, analysed, want, plan)
				}
			}
			if strings.Contains(plan, "Seq Scan") {
				t.Errorf("%s scans a table:\n%s", name, plan)
			}
		}
	}
}
