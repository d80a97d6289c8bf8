package moving

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// cliDir is the directory of the program daybook.
var cliDir string

func TestMain(m *testing.M) {
	var err error
	cliDir, err = os.MkdirTemp("", "daybook-cli-")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(cliDir)
	if out, err := exec.Command("go", "build", "-C", "../..", "-buildvcs=false", "-o", cliDir, "./cmd/daybook").CombinedOutput(); err != nil {
		panic(fmt.Sprintf("build the CLI: %v\n%s", err, out))
	}
	m.Run()
}

// guideBlock returns the first code block of a language under a heading of the guide.
func guideBlock(t *testing.T, heading, language string) string {
	t.Helper()
	text, err := os.ReadFile("../../docs/guides/moving-in.md")
	livetest.Check(t, err)
	_, section, _ := strings.Cut(string(text), "### "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n##")
	_, block, found := strings.Cut(section, "```"+language+"\n")
	if !found {
		t.Fatalf("the guide has no %s block under %q", language, heading)
	}
	block, _, _ = strings.Cut(block, "```")
	return block
}

// move imports the tables of another store with the guide's query and command.
type move struct {
	target
	source *pgxpool.Pool
	query  string
}

func newMove(t *testing.T, heading, tables string) move {
	m := move{newTarget(t), pgtest.Empty(t), guideBlock(t, heading, "sql")}
	m.exec(tables)
	return m
}

func (m move) exec(sql string, args ...any) {
	m.t.Helper()
	livetest.Exec(m.t, m.source, sql, args...)
}

func (m move) run(query string) (output string, err error) {
	ctx, cancel := context.WithTimeout(m.t.Context(), 3*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-c", guideBlock(m.t, "message-db", "sh"))
	cmd.Dir = m.t.TempDir()
	livetest.Check(m.t, os.WriteFile(filepath.Join(cmd.Dir, "events.sql"), []byte(query), 0o600))
	// The session's zone is not UTC, so a time that the query leaves without a zone would shift.
	cmd.Env = []string{"PATH=" + cliDir + ":" + os.Getenv("PATH"), "PGTZ=Asia/Kolkata", "OLD=" + pgtest.URL(m.source), "NEW=" + pgtest.URL(m.pool)}
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// wantImport runs the import. The log must then have the IDs and times that the query originals selects, in its order.
func (m move) wantImport(originals string) {
	m.t.Helper()
	if out, err := m.run(m.query); err != nil {
		m.t.Fatalf("%v\n%s", err, out)
	}
	var got []string
	for _, e := range m.log() {
		got = append(got, fmt.Sprint(e.ID, " ", e.RecordedAt.UnixMicro()))
	}
	want := livetest.QueryValue[string](m.t, m.source,
		"SELECT string_agg(id || ' ' || (extract(epoch FROM at) * 1e6)::bigint, ', ' ORDER BY n) FROM ("+originals+") o (n, id, at)")
	if strings.Join(got, ", ") != want {
		m.t.Fatalf("the log has %s, want %s", got, want)
	}
}

// wantRefusal runs an import that must fail with the text, and store nothing.
func (m move) wantRefusal(query, text string) {
	m.t.Helper()
	before := len(m.log())
	if out, err := m.run(query); err == nil || !strings.Contains(out, text) {
		m.t.Errorf("got %v, want a failure with %q:\n%s", err, text, out)
	}
	if n := len(m.log()); n != before {
		m.t.Fatalf("the refused import has stored %d events", n-before)
	}
}

func TestMessageDB(t *testing.T) {
	t.Parallel()
	m := newMove(t, "message-db", `CREATE SCHEMA message_store;
		CREATE TABLE message_store.messages (
			id uuid NOT NULL, stream_name text NOT NULL, type text NOT NULL, position bigint NOT NULL,
			global_position bigserial PRIMARY KEY, data jsonb, metadata jsonb, time timestamp NOT NULL)`)
	write := func(stream string, position int, typ string, amount int) {
		t.Helper()
		m.exec(`INSERT INTO message_store.messages (id, stream_name, position, type, data, time)
			VALUES (gen_random_uuid(), $1, $2, $3, jsonb_build_object('amount', $4::int), localtimestamp - interval '400 days')`, stream, position, typ, amount)
	}
	const originals = "SELECT global_position, id, time FROM message_store.messages WHERE stream_name NOT LIKE '%:%'"
	write("account:command-1", 0, "Deposit", 100)
	write("account-1", 0, "Deposited", 100)
	write("account-2-b", 7, "Deposited", 50) // truncated
	write("account-1", 1, "Withdrawn", 30)

	m.wantRefusal(strings.Replace(m.query, "'Cents'", "'amount'", 1), "amount")
	m.wantRefusal(strings.Replace(m.query, "row_number() OVER (PARTITION BY stream_name ORDER BY position)", "position", 1), "version")
	m.wantRefusal("SELECT missing FROM message_store.messages", "missing")
	m.wantImport(originals)

	write("account-2-b", 8, "Withdrawn", 5)
	write("account-3", 0, "Deposited", 9)
	write("account-1", 2, "Deposited", 1)
	m.wantImport(originals)
	m.wantImport(originals)
	m.wantAccount("1", Account{Balance: 71}, 3)
	m.wantAccount("2-b", Account{Balance: 45}, 2)
	m.wantAccount("3", Account{Balance: 9}, 1)

	write("account-3", 1, "Frozen", 0)
	m.wantRefusal(m.query, "type")
	m.exec("DELETE FROM message_store.messages WHERE type = 'Frozen' OR (stream_name, position) = ('account-1', 0)")
	m.wantRefusal(m.query, "account-1")

	m.wantToContinue("1", 71)
}

func TestMarten(t *testing.T) {
	t.Parallel()
	for _, identity := range []string{"uuid", "varchar"} {
		t.Run(identity, func(t *testing.T) {
			t.Parallel()
			testMarten(t, identity)
		})
	}
}

func testMarten(t *testing.T, identity string) {
	m := newMove(t, "Marten", fmt.Sprintf(`
		CREATE TABLE mt_streams (
			id %[1]s, type varchar, version bigint, timestamp timestamptz NOT NULL DEFAULT now(), created timestamptz NOT NULL DEFAULT now(),
			tenant_id varchar, is_archived boolean DEFAULT false, PRIMARY KEY (tenant_id, id, is_archived));
		CREATE TABLE mt_events (
			seq_id bigserial PRIMARY KEY, id uuid NOT NULL, stream_id %[1]s, version bigint NOT NULL, data jsonb NOT NULL, type varchar NOT NULL,
			timestamp timestamptz NOT NULL, tenant_id varchar, mt_dotnet_type varchar, is_archived boolean DEFAULT false)`, identity))
	tenant := "*DEFAULT*"
	start := func(id, typ string) string {
		t.Helper()
		m.exec("INSERT INTO mt_streams (id, type, tenant_id) VALUES ($1, nullif($2, ''), $3)", id, typ, tenant)
		return id
	}
	write := func(stream string, version int, typ string, amount int) {
		t.Helper()
		m.exec(`INSERT INTO mt_events (id, stream_id, version, type, data, timestamp, tenant_id)
			VALUES (gen_random_uuid(), $1, $2, $3, jsonb_build_object('Amount', $4::int), now() - interval '400 days', $5)`, stream, version, typ, amount, tenant)
	}
	const originals = "SELECT seq_id, id, timestamp FROM mt_events WHERE type IN ('deposited', 'withdrawn')"
	ada, bob := start(uuid.NewString(), "account"), start(uuid.NewString(), "account")
	write(ada, 1, "deposited", 100)
	write(start(uuid.NewString(), ""), 2, "tombstone", 0)
	write(bob, 1000, "deposited", 50) // truncated
	write(ada, 2, "withdrawn", 30)
	m.wantImport(originals)

	write(bob, 1001, "withdrawn", 5)
	write(ada, 3, "deposited", 1)
	m.exec("UPDATE mt_events SET is_archived = true WHERE stream_id = $1", bob)
	m.wantRefusal(m.query, "stream is missing")
	m.exec("UPDATE mt_streams SET is_archived = true WHERE id = $1", bob)
	start(bob, "account") // an active stream with the ID of the archived one
	m.wantImport(originals)

	m.exec("ALTER TABLE mt_events ADD is_skipped boolean DEFAULT false, ADD bdata bytea")
	for change, refusal := range map[string]string{"is_skipped = true": "", "bdata = 'x'": "data is missing"} {
		write(ada, 4, "deposited", 77)
		m.exec("UPDATE mt_events SET " + change + " WHERE version = 4")
		if refusal != "" {
			m.wantRefusal(m.query, refusal)
		} else {
			m.wantImport(originals + " AND NOT is_skipped")
		}
		m.exec("DELETE FROM mt_events WHERE version = 4")
	}
	write(bob, 1, "deposited", 7)
	m.wantRefusal(m.query, "version 1 is out of sequence")
	m.exec("DELETE FROM mt_events WHERE stream_id = $1 AND NOT is_archived", bob)
	m.wantAccount(ada, Account{Balance: 71}, 3)
	m.wantAccount(bob, Account{Balance: 45}, 2)

	untyped := start(uuid.NewString(), "")
	write(untyped, 1, "deposited", 8)
	m.wantRefusal(m.query, "stream")
	m.query = strings.Replace(m.query, "s.type ||", "coalesce(s.type, 'account') ||", 1)
	m.wantImport(originals)
	m.wantAccount(untyped, Account{Balance: 8}, 1)

	tenant = "acme" // the streams of two tenants must not become one
	write(start(ada, "account"), 1, "deposited", 4)
	m.wantRefusal(m.query, ada)

	m.wantToContinue(bob, 45)
}
