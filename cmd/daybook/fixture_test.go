package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

func run(t *testing.T, args ...string) (string, error) {
	t.Helper()
	var out bytes.Buffer
	var errOut livetest.LogBuffer
	cmd := rootCommand(&settings{out: &out, errOut: &errOut})
	cmd.SetArgs(args)
	err := cmd.ExecuteContext(context.Background())
	return out.String(), err
}

// runInteractive runs a command as if on a terminal, where the operator types answer.
func runInteractive(ctx context.Context, answer string, args ...string) (out, errOut string, err error) {
	var o bytes.Buffer
	var e livetest.LogBuffer
	s := &settings{in: strings.NewReader(answer), out: &o, errOut: &e, interactive: func() bool { return true }, pollInterval: 5 * time.Millisecond}
	cmd := rootCommand(s)
	cmd.SetArgs(args)
	err = cmd.ExecuteContext(ctx)
	return o.String(), e.String(), err
}

func wantContains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, p := range parts {
		if !strings.Contains(text, p) {
			t.Errorf("output lacks %q:\n%s", p, text)
		}
	}
}

func lastLine(text string) string {
	lines := strings.Split(strings.TrimSuffix(text, "\n"), "\n")
	return lines[len(lines)-1]
}

// shellWords splits a line into words as a shell does, with single and double quotes.
func shellWords(line string) (all []string) {
	quote := rune(0)
	word := ""
	for _, r := range line + " " {
		switch {
		case r == quote:
			quote = 0
		case quote == 0 && (r == '"' || r == '\''):
			quote = r
		case r == ' ' && quote == 0:
			if word != "" {
				all = append(all, word)
			}
			word = ""
		default:
			word += string(r)
		}
	}
	return all
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// deadLetterFixture is a store with dead letters of the projection "orders". No worker runs: the fixture writes the
// rows as a worker would.
type deadLetterFixture struct {
	t     *testing.T
	pool  *pgxpool.Pool
	url   string
	owner parking.Owner
	set   *parking.Set
	ids   []uuid.UUID
}

// newDeadLetterFixture parks one message for each payload, with the keys order-1, order-2 and so on.
func newDeadLetterFixture(t *testing.T, payloads ...string) *deadLetterFixture {
	t.Helper()
	pool := pgtest.New(t)
	f := &deadLetterFixture{t: t, pool: pool, url: pgtest.URL(pool), owner: parking.Owner{Schema: "daybook", Consumer: "orders", Version: 1}}
	f.exec(`INSERT INTO daybook.consumers (consumer, version, kind) VALUES ('orders', 1, 'projection')`)
	f.exec(`INSERT INTO daybook.segments (consumer, version, segment, first_partition, last_partition) VALUES ('orders', 1, 0, 0, 63)`)
	f.load()
	for i, payload := range payloads {
		f.park(int64(i+1), fmt.Sprintf("order-%d", i+1), payload, fmt.Sprintf("no such account %d", i+1))
	}
	return f
}

func (f *deadLetterFixture) load() {
	f.t.Helper()
	set, err := parking.Load(f.t.Context(), f.pool, f.owner, 0, 63)
	if err != nil {
		f.t.Fatal(err)
	}
	f.set = set
}

func (f *deadLetterFixture) park(position int64, sequence, payload, cause string) {
	f.t.Helper()
	stream, err := eventstore.ParseStreamID(sequence)
	if err != nil {
		f.t.Fatal(err)
	}
	at := eventstore.PositionAt(position)
	c := f.set.Change()
	c.Park(parking.Failure{
		Message: eventstore.RecordedEvent{
			EventData: eventstore.EventData{ID: uuid.New(), Type: "order.paid", SchemaVersion: 1, ContentType: "text/plain", Data: []byte(payload)},
			Stream:    stream, Version: 1, Position: at, PartitionKey: sequence, RecordedAt: time.Now(),
		},
		Kind: eventstore.Permanent, Handler: "orders", At: time.Now(), Err: fmt.Errorf("orders: book: %w", errors.New(cause)),
	})
	f.commit(c)
	f.ids = append(f.ids, parking.DeadLetterID(f.owner, "", at))
}

func (f *deadLetterFixture) commit(c *parking.Changes) {
	f.t.Helper()
	var b pgx.Batch
	c.Queue(&b)
	if err := f.pool.SendBatch(f.t.Context(), &b).Close(); err != nil {
		f.t.Fatal(err)
	}
	c.Committed(time.Now())
}

func (f *deadLetterFixture) exec(sql string, args ...any) {
	f.t.Helper()
	livetest.Exec(f.t, f.pool, sql, args...)
}

func (f *deadLetterFixture) state(id uuid.UUID) string {
	f.t.Helper()
	return livetest.QueryValue[string](f.t, f.pool, `SELECT state FROM daybook.letters WHERE letter = $1`, id)
}

// argv returns the arguments of a deadletter command on the fixture's database.
func (f *deadLetterFixture) argv(args ...string) []string {
	return append(append([]string{"deadletter"}, args...), "--database", f.url)
}

func (f *deadLetterFixture) run(args ...string) string {
	f.t.Helper()
	out, err := run(f.t, f.argv(args...)...)
	if err != nil {
		f.t.Errorf("%v: %v", args, err)
	}
	return out
}

func (f *deadLetterFixture) wantError(code int, text string, args ...string) {
	f.t.Helper()
	out, err := run(f.t, f.argv(args...)...)
	if err == nil || exitCode(err) != code || !strings.Contains(err.Error(), text) {
		f.t.Errorf("%v: got %v (exit %d), want %q (exit %d)\n%s", args, err, exitCode(err), text, code, out)
	}
}
