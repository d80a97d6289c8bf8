package inboxworker

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// In mode Latest the highest version wins, despite lost, duplicate and late messages. No message is held.
func TestLatest(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t)
	fx.exec("CREATE TABLE articles (key text PRIMARY KEY, state bigint)")
	fx.broker.prefetch = 3
	cfg := fx.config()
	cfg.Mode = inbox.Latest
	put := func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		tag, err := tx.Exec(ctx, `INSERT INTO articles AS a VALUES ($1, $2) ON CONFLICT (key) DO UPDATE SET state = excluded.state WHERE a.state < excluded.state`,
			m.PartitionKey, m.Position.Ordinal())
		if err == nil && tag.RowsAffected() == 0 {
			t.Errorf("%s was reverted to position %s", m.PartitionKey, m.Position)
		}
		return err
	}
	random := rand.New(rand.NewPCG(1, 1))
	all := fx.pub.nextN(300, func(int) int { return random.IntN(20) })
	var some []*message.Message
	last := map[string]int64{}
	for _, m := range all {
		if random.IntN(10) > 0 {
			some = append(some, m.event())
			last[m.key] = m.position
		}
	}
	stop := fx.start(fx.inbox(cfg, put))
	fx.broker.send(shuffled(random, some, 50)...)
	fx.broker.send(all[3].skip(), fx.pub.head(3))
	fx.waitAcked()
	stop()
	fx.broker.send(some[:50]...)
	fx.start(fx.inbox(cfg, put))
	fx.waitAcked()
	got := map[string]int64{}
	rows, _ := fx.pool.Query(t.Context(), "SELECT key, state FROM articles")
	var key string
	var state int64
	if _, err := pgx.ForEachRow(rows, []any{&key, &state}, func() error { got[key] = state; return nil }); err != nil {
		t.Fatal(err)
	}
	if !maps.Equal(got, last) {
		t.Errorf("articles are %v, want %v", got, last)
	}
	if n := queryValue[int](fx, "SELECT (SELECT count(*) FROM daybook.held) + (SELECT count(*) FROM daybook.parked)"); n != 0 {
		t.Errorf("got %d held or parked rows, want 0", n)
	}
}

// Config.Latest can take the version from the payload.
func TestLatestWithCustomVersion(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	cfg := fx.config()
	cfg.Mode = inbox.Latest
	cfg.Latest = func(m inbox.Message) (string, int64, error) {
		v, err := strconv.ParseInt(string(m.Data), 10, 64)
		return "article", v, err
	}
	var texts []string
	for i, data := range []string{"1", "3", "2", "x", "3", "4"} {
		m := fx.pub.next(i)
		m.data = data
		fx.broker.send(m.event())
		if slices.Contains([]string{"1", "3", "4"}, data) && i != 4 {
			texts = append(texts, data)
		}
	}
	cfg.Classify = nil
	cfg.Attempts = 1
	fx.start(fx.inbox(cfg, recordMessage))
	fx.waitAcked()
	fx.waitApplied(3)
	if got := queryValue[[]string](fx, "SELECT array_agg(data ORDER BY n) FROM applied"); !slices.Equal(got, texts) {
		t.Errorf("applied %v, want %v", got, texts)
	}
	if n := queryValue[int](fx, "SELECT count(*)::int FROM daybook.letters WHERE state = 'parked'"); n != 1 {
		t.Errorf("got %d dead letters, want 1", n)
	}
}

func TestConfig(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	bad := inbox.Config{Topic: "\x01", Partitions: -1, Mode: 7, StartAt: 7, Subscriptions: -1, HoldFor: -1, HoldAtMost: -1, GapAfter: -1, Version: -1, Attempts: -1}
	bad.Latest = func(inbox.Message) (string, int64, error) { return "", 0, nil }
	_, err := New(nil, nil, bad, nil)
	for _, field := range []string{"Topic", "Partitions", "Mode", "StartAt", "Subscriptions", "HoldFor", "HoldAtMost", "GapAfter", "Version", "Attempts", "Name", "pool", "subscriber", "handler"} {
		if err == nil || !containsWord(err.Error(), field) {
			t.Errorf("the error does not mention %s: %v", field, err)
		}
	}
	in := fx.inbox(fx.config(), recordMessage)
	stop := fx.start(in)
	fx.eventually("the inbox is running", func() bool { return in.Health(context.Background()).State == "running" })
	if err := in.Run(t.Context()); err == nil {
		t.Error("a second concurrent Run succeeded")
	}
	stop()
	other := fx.config()
	other.Partitions = 16
	var shape *inbox.ShapeError
	if err := fx.inbox(other, recordMessage).Run(t.Context()); !errors.As(err, &shape) {
		t.Errorf("changed Partitions: got %v, want a ShapeError", err)
	}
	other = fx.config()
	other.Schema = "nowhere"
	var missing *NotInstalledError
	if err := fx.inbox(other, recordMessage).Run(t.Context()); !errors.As(err, &missing) {
		t.Errorf("missing schema: got %v, want a NotInstalledError", err)
	}
}

func containsWord(text, word string) bool { return slices.Contains(wordsOf(text), word) }

func wordsOf(text string) []string {
	var words []string
	word := ""
	for _, r := range text + " " {
		if r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' {
			word += string(r)
			continue
		}
		words, word = append(words, word), ""
	}
	return words
}
