//go:build unix

package release_test

import (
	"crypto/rand"
	"fmt"
	"io"
	"net/url"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

const (
	teller = "internal/checks/release/teller"
	// oldRelease is release 0.7, and oldSchema its schema version. The next migration needs it to stop.
	oldRelease, oldSchema = release.Commit, 70
)

var tellerBuilds = map[string]func() (string, error){
	oldRelease:  buildOnce(oldRelease, teller),
	workingTree: buildOnce(workingTree, teller),
}

// tellerStore is a store that the teller of release 0.7 has installed.
type tellerStore struct {
	*testing.T
	pool *pgxpool.Pool
}

func newTellerStore(t *testing.T) tellerStore {
	s := tellerStore{t, pgtest.Empty(t)}
	output(t, s.command(oldRelease, pgtest.URL(s.pool), "migrate"))
	livetest.Exec(t, s.pool, "CREATE TABLE public.copies (key text PRIMARY KEY, cents bigint); GRANT ALL ON public.copies TO PUBLIC")
	return s
}

func (s tellerStore) command(commit, url string, args ...string) *exec.Cmd {
	s.Helper()
	bin, err := tellerBuilds[commit]()
	livetest.Check(s, err)
	return command(s.T, url, filepath.Join(bin, "teller"), args...)
}

// tellerProcess is a running teller. Its sessions have its name as their application_name.
type tellerProcess struct {
	*testing.T
	*exec.Cmd
	in       io.WriteCloser
	out, log livetest.LogBuffer
}

func (s tellerStore) start(name, commit, url string, args ...string) *tellerProcess {
	s.Helper()
	p := &tellerProcess{T: s.T, Cmd: s.command(commit, url, args...)}
	p.Env = append(p.Env, "PGAPPNAME="+name)
	p.Stdout, p.Stderr = &p.out, &p.log
	var err error
	p.in, err = p.StdinPipe()
	livetest.Check(s, err)
	livetest.Check(s, p.Start())
	s.Cleanup(func() {
		_ = p.Wait() // the end of the test has killed the process, unless it had ended
		if s.Failed() {
			s.Logf("the log of %s:\n%s", name, &p.log)
		}
	})
	p.await("ready")
	livetest.Until(s, s.pool, "the process has a report", "SELECT EXISTS (SELECT FROM daybook.processes WHERE pid = $1)", p.Process.Pid)
	return p
}

func (p *tellerProcess) await(line string) {
	p.Helper()
	livetest.Eventually(p.T, "the process prints "+line, func() bool { return strings.Contains(p.out.String(), line+"\n") }, p.out.String)
}

// do sends a line, and waits for a line in the output.
func (p *tellerProcess) do(line, answer string) {
	p.Helper()
	_, err := fmt.Fprintln(p.in, line)
	livetest.Check(p.T, err)
	p.await(answer)
}

func (p *tellerProcess) stop() {
	p.Helper()
	livetest.Check(p.T, p.in.Close())
	livetest.Check(p.T, p.Wait())
}

// rows returns all rows of the database, except the reports of processes and the time at which a job was last defined.
func (s tellerStore) rows() (all []string) {
	s.Helper()
	for _, table := range livetest.QueryColumn[string](s, s.pool, `
SELECT oid::regclass::text FROM pg_class
 WHERE relnamespace::regnamespace::text IN ('daybook', 'readmodels', 'public') AND relkind = 'r' AND relname <> 'processes' ORDER BY 1`) {
		all = append(all, livetest.QueryColumn[string](s, s.pool, "SELECT $1 || (to_jsonb(t) - 'seen_at')::text FROM "+table+" t ORDER BY 1", table)...)
	}
	return all
}

func (s tellerStore) schema() string {
	s.Helper()
	dump := output(s.T, clientProgram(s.T, "pg_dump", s.pool, "--schema-only"))
	var lines []string
	for line := range strings.Lines(dump) {
		if !strings.HasPrefix(line, `\`) { // a command for psql has a random key
			lines = append(lines, line)
		}
	}
	return strings.Join(lines, "") + livetest.QueryValue[string](s, s.pool, "SELECT string_agg(m::text, ' ' ORDER BY version) FROM daybook.migrations m")
}

// migrations returns the three ways to migrate.
func (s tellerStore) migrations() map[string]func() *exec.Cmd {
	url := pgtest.URL(s.pool)
	return map[string]func() *exec.Cmd{
		"App.Migrate":     func() *exec.Cmd { return s.command(workingTree, url, "migrate") },
		"daybook migrate": func() *exec.Cmd { return command(s.T, url, program(s.T, workingTree, cli), "migrate") },
		"the script": func() *exec.Cmd {
			script, err := postgres.MigrationScript(postgres.MigrateConfig{From: oldSchema})
			livetest.Check(s, err)
			psql := clientProgram(s.T, "psql", s.pool, "--no-psqlrc", "-v", "ON_ERROR_STOP=1", "-f", "-")
			psql.Stdin = strings.NewReader(script)
			return psql
		},
	}
}

func (s tellerStore) wantRefusals(p *tellerProcess) {
	s.Helper()
	before := s.schema()
	for way, migrate := range s.migrations() {
		out, err := migrate().CombinedOutput()
		if err == nil || !strings.Contains(string(out), fmt.Sprintf("process %d on host ", p.Process.Pid)) || !strings.Contains(string(out), "stop them and migrate again") {
			s.Fatalf("%s: got %v, want a refusal that names process %d:\n%s", way, err, p.Process.Pid, out)
		}
	}
	if diff := cmp.Diff(before, s.schema()); diff != "" {
		s.Errorf("a refused migration has changed the store:\n%s", diff)
	}
}

// The old processes run as another role than the migrations.
func TestMigrationRefusesWhileAnOldProcessLives(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, c := range []struct {
		name, flag, way string
		killed          bool
	}{
		{"workers", "-api=false", "App.Migrate", false},
		{"only the API", "-api", "the script", false},
		{"killed workers", "-api=false", "daybook migrate", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := newTellerStore(t)
			worker := s.workerURL()
			old := s.start("old", oldRelease, worker, c.flag)
			s.wantRefusals(old)
			old.do("send ann", "send ann ok")
			if c.killed {
				livetest.Check(t, old.Process.Kill())
				livetest.Until(t, s.pool, "the report expires", "SELECT bool_and(expires_at < now()) FROM daybook.processes")
			} else {
				old.stop()
			}
			output(t, s.migrations()[c.way]())
			current := s.start("new", workingTree, worker)
			current.do("send ann", "send ann ok")
			livetest.Until(t, s.pool, "the view has both deposits", "SELECT EXISTS (SELECT FROM readmodels.balances WHERE key = 'ann' AND cents = 2)")
			output(t, s.migrations()["App.Migrate"]()) // the new process is no obstacle
		})
	}
}

// workerURL returns the URL for a new role that has the grants of release 0.7, and owns nothing.
func (s tellerStore) workerURL() string {
	s.Helper()
	role, password := "teller_"+strings.ToLower(rand.Text()), rand.Text()
	admin := pgtest.Superuser(s, s.pool)
	livetest.Exec(s, admin, "CREATE ROLE "+role+" LOGIN PASSWORD '"+password+"'")
	s.Cleanup(func() { livetest.Exec(s, admin, "DROP OWNED BY "+role+"; DROP ROLE "+role) })
	livetest.Exec(s, s.pool, output(s.T, s.command(oldRelease, pgtest.URL(s.pool), "grants", role)))
	livetest.Exec(s, s.pool, "GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA readmodels TO "+role)
	worker, err := url.Parse(pgtest.URL(s.pool))
	livetest.Check(s, err)
	worker.User = url.UserPassword(role, password)
	return worker.String()
}

// awaitFailure waits until p reports that a worker lacks a column or function.
func (s tellerStore) awaitFailure(p *tellerProcess, worker string) {
	s.Helper()
	livetest.Until(s, s.pool, "the process reports that it cannot run "+worker, `
SELECT EXISTS (SELECT FROM daybook.processes, jsonb_array_elements(workers) w
                WHERE pid = $1 AND w ->> 'name' = $2 AND w #>> '{last_error,error}' LIKE '%does not exist%')`, p.Process.Pid, worker)
}

func TestFrozenOldProcessStoresNothingAfterTheMigration(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, cut := range map[string]bool{"with its connections": false, "after its connections were cut": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testFrozenOldProcess(newTellerStore(t), cut)
		})
	}
}

func testFrozenOldProcess(s tellerStore, cut bool) {
	url := pgtest.URL(s.pool)
	old := s.start("old", oldRelease, url,
		"-hold=job,call/cal,saga/sam,balances/vic,command/quin,command/dora,totals/ines")
	old.do("send ann", "send ann ok")
	old.do("enqueue ann", "enqueue ann ok")
	livetest.Until(s, s.pool, "the mirror has both deposits", `
SELECT EXISTS (SELECT FROM public.copies WHERE cents = 11) AND NOT EXISTS (SELECT FROM daybook.mirror_marks WHERE changed_at IS NOT NULL)`)
	old.await("holding job")
	old.do("open cal", "holding call/cal")
	old.do("enqueue quin", "holding command/quin")
	old.do("open sam", "holding saga/sam")
	old.do("send vic", "holding balances/vic")
	old.do("send dora", "holding command/dora")
	if cut { // the migration would wait for the locks of this append
		old.do("send ines", "holding totals/ines")
	}
	livetest.Until(s, s.pool, "the mirror, the timers and the operations are up to date", `
SELECT (SELECT count(*) FROM daybook.timers WHERE queue = 'saga:interest') = 2
   AND NOT EXISTS (SELECT FROM daybook.operations WHERE state = 'accepted')
   AND NOT EXISTS (SELECT FROM daybook.mirror_marks WHERE changed_at IS NOT NULL OR leased_until > now())`)

	livetest.Check(s, old.Process.Signal(syscall.SIGSTOP))
	if cut {
		livetest.Until(s, s.pool, "the connections are gone", `
SELECT count(pg_terminate_backend(pid)) = 0 FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'old'`)
	}
	// The process counts as dead when its report has expired. Its leases and claims remain.
	livetest.Until(s, s.pool, "the report expires", "SELECT bool_and(expires_at < now()) FROM daybook.processes")
	output(s.T, s.command(workingTree, url, "migrate"))

	// More work waits, and only the old process has workers.
	api := s.start("api", workingTree, url, "-api")
	for _, line := range []string{"send nell", "enqueue nell", "open ned"} {
		api.do(line, line+" ok")
	}
	livetest.Exec(s, s.pool, "UPDATE daybook.timers SET due_at = now(), visible_at = now() WHERE queue = 'saga:interest'")
	_, err := livetest.Store(s, s.pool, pgstore.Config{}).Outbox().Clean(s.Context(), time.Hour) // any process may ask the database for this
	livetest.Check(s, err)
	before := s.rows()

	livetest.Check(s, old.Process.Signal(syscall.SIGCONT))
	old.do("go on", "send dora failed")
	if cut {
		old.await("send ines failed")
	}
	for _, line := range []string{"send ann", "send otto", "enqueue otto", "open olga"} {
		old.do(line, line+" failed")
	}
	for _, worker := range []string{"balances", "saga-welcome", "commands", "saga:interest", "copies"} {
		s.awaitFailure(old, worker)
	}
	if diff := cmp.Diff(before, s.rows()); diff != "" {
		s.Errorf("the old process has changed the store:\n%s", diff)
	}

	api.do("forget ann", "forget ann ok")
	s.awaitFailure(old, "erasure")
	if livetest.QueryValue[bool](s, s.pool, "SELECT tags_at_scan IS NOT NULL OR completed_at IS NOT NULL FROM daybook.erasures") {
		s.Error("the old process has searched for the erased data")
	}

	// New workers finish everything once, beside the old process.
	s.start("new", workingTree, url)
	const want = "ann=11 cal=10100 fees=10100 ned=10100 nell=11 quin=10 sam=10100 vic=1"
	const sums = "SELECT coalesce(string_agg(key || '=' || cents, ' ' ORDER BY key), '') FROM "
	livetest.Until(s, s.pool, "all four accounts have had a timer", "SELECT count(*) = 4 FROM daybook.sagas WHERE saga = 'interest'")
	livetest.Exec(s, s.pool, "UPDATE daybook.timers SET due_at = now(), visible_at = now() WHERE queue = 'saga:interest' AND due_at > now()")
	sources := []string{"readmodels.balances", "readmodels.totals", "public.copies", `(
SELECT substr(stream_id, 9) AS key, sum((convert_from(data, 'UTF8')::jsonb ->> 'Cents')::bigint) AS cents
  FROM daybook.events WHERE type = 'account.deposited' GROUP BY stream_id) log`}
	for _, source := range sources {
		sum := func() string { return livetest.QueryValue[string](s, s.pool, sums+source) }
		livetest.Eventually(s, source+" has "+want, func() bool { return sum() == want }, sum)
	}
	livetest.Until(s, s.pool, "all sagas, commands and erasures have ended", `
SELECT NOT EXISTS (SELECT FROM daybook.sagas WHERE ended_at IS NULL) AND NOT EXISTS (SELECT FROM daybook.operations WHERE finished_at IS NULL)
   AND NOT EXISTS (SELECT FROM daybook.erasures WHERE completed_at IS NULL)`)
	if faults := livetest.QueryColumn[string](s, s.pool, `
SELECT l::text FROM daybook.letters l UNION ALL SELECT o::text FROM daybook.operations o WHERE state <> 'done' OR failures > 0
UNION ALL SELECT g::text FROM daybook.sagas g WHERE state <> 'completed'`); len(faults) > 0 {
		s.Errorf("work has failed: %q", faults)
	}
	for _, source := range sources {
		if got := livetest.QueryValue[string](s, s.pool, sums+source); got != want {
			s.Errorf("%s has %s, want %s", source, got, want)
		}
	}
}
