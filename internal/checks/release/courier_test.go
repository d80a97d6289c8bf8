package release_test

import (
	"fmt"
	"io"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// depot is a store of the program courier, which a release has installed.
type depot struct {
	*testing.T
	pool *pgxpool.Pool
}

func newDepot(t *testing.T, commit string) depot {
	d := depot{t, pgtest.Empty(t)}
	d.migrate(commit)
	output(t, command(t, pgtest.URL(d.pool), program(t, commit, courier), "tenants"))
	return d
}

func (d depot) migrate(commit string) {
	output(d.T, command(d.T, pgtest.URL(d.pool), program(d.T, commit, courier), "migrate"))
}

// process is a running courier, market, grocer or caterer.
type process struct {
	t    *testing.T
	pid  int
	in   io.Writer
	out  io.Reader
	log  livetest.LogBuffer
	stop func()
	kill func()
}

func (d depot) start(commit, name string, flags ...string) *process {
	return d.launch(name, command(d.T, pgtest.URL(d.pool), program(d.T, commit, courier), append(flags, "-name", name)...))
}

func (d depot) launch(name string, cmd *exec.Cmd) *process {
	p := &process{t: d.T}
	cmd.Stderr = &p.log
	in, err := cmd.StdinPipe()
	livetest.Check(d, err)
	p.in = in
	p.out, err = cmd.StdoutPipe()
	livetest.Check(d, err)
	livetest.Check(d, cmd.Start())
	p.pid = cmd.Process.Pid
	wait := sync.OnceValue(cmd.Wait)
	p.stop = func() {
		_ = in.Close() // wait reports a failure
		livetest.Check(d, wait())
	}
	p.kill = func() {
		livetest.Check(d, cmd.Process.Kill())
		_ = wait() // it reports the signal
	}
	d.Cleanup(func() {
		if err := wait(); d.Failed() { // the end of the test's context kills it
			d.Logf("%s: %v\n%s", name, err, p.log.String())
		}
	})
	return p
}

// send enqueues the commands first to last of a target, and returns the ID of the last.
func (p *process) send(tenant, kind, target string, first, last int) (id string) {
	p.t.Helper()
	for n := first; n <= last; n++ {
		fmt.Fprintln(p.in, tenant, kind, target, n)
		_, err := fmt.Fscanln(p.out, &id)
		livetest.Check(p.t, err)
	}
	return id
}

func (d depot) until(description, sql string, args ...any) {
	d.Helper()
	livetest.Until(d.T, d.pool, description, sql, args...)
}

func (d depot) require(description, sql string) {
	d.Helper()
	if !livetest.QueryValue[bool](d, d.pool, sql) {
		d.Fatalf("not true: %s", description)
	}
}

// setMood sets the provider's answer for the targets.
func (d depot) setMood(mood string, targets ...string) {
	livetest.Exec(d, d.pool, "INSERT INTO moods SELECT unnest($1::text[]), $2 ON CONFLICT (target) DO UPDATE SET mood = $2", targets, mood)
}

// awaitCalls waits until each target has a call with the outcome from a process whose name has the prefix.
func (d depot) awaitCalls(prefix, outcome string, targets ...string) {
	d.Helper()
	d.until(fmt.Sprintf("%v have calls by %s that are %s", targets, prefix, outcome),
		"SELECT count(DISTINCT target) = cardinality($3::text[]) FROM calls WHERE process ^@ $1 AND outcome = $2 AND target = ANY ($3)", prefix, outcome, targets)
}

func (d depot) awaitLeader(p *process) {
	d.Helper()
	d.until("the process leads", "SELECT EXISTS (SELECT FROM daybook.segments WHERE consumer = 'commands' AND split_part(owner, '/', 2) = $1)", fmt.Sprint(p.pid))
}

func (d depot) cancel(id string) {
	_, err := commandadmin.Admin{DB: d.pool, Schema: "daybook"}.Cancel(d.Context(), uuid.MustParse(id), "test", "")
	livetest.Check(d, err)
}

// checkCalls compares the calls with want, which has a line for each target. The calls that the provider was too busy
// for are left out, but must keep the order and the idempotency key too.
func (d depot) checkCalls(want string) {
	d.Helper()
	got := livetest.QueryValue[string](d, d.pool, `
SELECT string_agg(target || ': ' || calls || E'\n', '' ORDER BY target COLLATE "C") FROM (
  SELECT target, string_agg(n || CASE WHEN outcome = 'ok' THEN '' ELSE '=' || outcome END, ' ' ORDER BY id) AS calls
    FROM calls WHERE outcome <> 'busy' GROUP BY target) t`)
	if want = strings.TrimPrefix(want, "\n"); got != want {
		d.Errorf("got the calls:\n%swant:\n%s", got, want)
	}
	d.require("no call precedes that of an earlier command", "SELECT NOT EXISTS (SELECT FROM calls a JOIN calls b USING (target) WHERE a.id < b.id AND a.n > b.n)")
	d.require("all attempts of a call have one key", "SELECT NOT EXISTS (SELECT FROM calls GROUP BY target, n HAVING count(DISTINCT key) > 1)")
}
