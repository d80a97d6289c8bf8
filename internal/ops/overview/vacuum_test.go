package overview

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestLongTransactionIsNamed(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	report, err := pool.BeginTx(t.Context(), pgx.TxOptions{IsoLevel: pgx.RepeatableRead, AccessMode: pgx.ReadOnly})
	livetest.Check(t, err)
	defer func() { _ = report.Rollback(t.Context()) }()
	_, err = report.Exec(t.Context(), "SET LOCAL application_name = 'report'; SELECT FROM daybook.events")
	livetest.Check(t, err)
	read, err := Read(t.Context(), pool, "")
	livetest.Check(t, err)
	pid := int(report.Conn().PgConn().PID())
	if got := read.oldest; got.pid != pid || got.application != "report" || got.age <= 0 {
		t.Fatalf("got %+v, want the report with PID %d", got, pid)
	}
	for _, c := range []struct {
		age      time.Duration
		later    int64
		severity Severity
		since    string
	}{
		{time.Second, laterGrace, OK, ""},
		{0, laterGrace - 1, OK, ""},
		{0, laterGrace, Info, "the last 100000 transactions"},
		{3 * time.Minute, 1, Info, "3m"},
		{2 * time.Hour, 1, Warning, "2h"},
	} {
		r := read
		r.oldest.age, r.oldest.later = c.age, c.later
		r.diagnose()
		if p := r.Problems; c.severity == OK && len(p) > 0 {
			t.Errorf("%+v: got %+v, want no problem", c, p)
		} else if c.severity != OK && (len(p) != 1 || p[0].Kind != LongTransaction || p[0].Severity != c.severity ||
			!strings.Contains(p[0].Summary, c.since) || !strings.Contains(p[0].Remedy, fmt.Sprint(pid))) {
			t.Errorf("%+v: got %+v", c, p)
		}
	}
}
