package overview_test

import (
	"context"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// Most partitions are empty here, which tempts the planner to scan the whole outbox for each of them.
func TestReadScansABoundedNumberOfRows(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newSystem(t)
	s.exec(build(1, "active", "auto"), consumer("outbox-relay", "relay", 1), events(15_000), messages("mail", 15_000),
		waiting("mail", "", 15_000), waiting("charge", "", 1), "ANALYZE events, outbox, queued_commands")
	s.exec(`INSERT INTO sagas (saga, key, run, version, kind, state, progress, content_type, data, started_by, ended_at)
		SELECT 'checkout', n, 1, 1, 'process', 'completed', '{}', '', '', gen_random_uuid(), now() FROM generate_series(1, 11000) n`)

	var plans []string
	cfg := s.owner.Config()
	cfg.MaxConns, cfg.MinConns = 1, 0
	cfg.ConnConfig.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { plans = append(plans, n.Message) }
	cfg.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, `LOAD 'auto_explain'; SET auto_explain.log_min_duration = 0; SET auto_explain.log_analyze = on;
			SET auto_explain.log_timing = off; SET auto_explain.log_level = notice`)
		return err
	}
	s.reader = livetest.Connect(t, cfg)
	if err := s.reader.Ping(t.Context()); err != nil {
		t.Fatalf("this test needs a role that may load auto_explain: %v", err)
	}
	if r := s.read(); r.Outbox.Count != 15_000 || !strings.Contains(strings.Join(plans, ""), "outbox") {
		t.Errorf("outbox %+v in %d plans, want 15000 messages", r.Outbox, len(plans))
	} else if e := r.Sagas[0].Ended; e.Completed != overview.MaxEnded || !e.Capped {
		t.Errorf("got the ended sagas %+v, want a capped count", e)
	}
	rows := regexp.MustCompile(`(?:actual rows=|Removed by Filter: )(\d+)`)
	for _, plan := range plans {
		for _, match := range rows.FindAllStringSubmatch(plan, -1) {
			if n, _ := strconv.Atoi(match[1]); n > 10_000 {
				t.Fatalf("a step reads %d rows:\n%s", n, plan)
			}
		}
	}
}
