package laws

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/projection"
)

// booksPosted is one side of an entry. The fold fails on the reference "poison" until it is repaired.
type booksPosted struct {
	Account, Reference string
	Cents              int64
}

type booksRow struct {
	Cents     int64
	Reference string
}

var booksEvents = eventstore.NewCatalog(eventstore.TypeOf[booksPosted]("books.posted"))

// books is an App with default settings, apart from quick retries.
type books struct {
	t        *testing.T
	pool     *pgxpool.Pool
	app      *daybook.App
	view     projection.View[string, booksRow]
	letters  *deadletter.Letters
	repaired atomic.Bool
	// own has the poison, and other is its neighbour. Without tenants they are the same.
	own, other booksOwner
}

type booksOwner struct {
	ctx    context.Context
	tenant string
}

// eachKindOfBooks runs a test without tenants, with them, and with a view that all tenants share.
func eachKindOfBooks(t *testing.T, test func(*testing.T, *books)) {
	for _, kind := range []string{"without tenants", "with tenants", "global"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			b := &books{t: t, pool: pgtest.New(t, pgtest.WithMaxConns(8))}
			b.view = projection.View[string, booksRow]{Name: "books", Version: 1, Events: booksEvents, Global: kind == "global"}
			b.view.Folds = append(b.view.Folds, projection.On(
				func(e projection.Event[booksPosted]) string { return e.Payload.Account },
				func(r booksRow, e projection.Event[booksPosted]) booksRow {
					if e.Payload.Reference == "poison" && !b.repaired.Load() {
						panic("the fold has failed")
					}
					return booksRow{r.Cents + e.Payload.Cents, e.Payload.Reference}
				}))
			cfg := daybook.Config{Tenants: kind != "without tenants", Logger: slog.New(slog.DiscardHandler)}
			cfg.Projections.RetryBase = 20 * time.Millisecond
			b.app = daybook.New(b.pool, cfg)
			t.Cleanup(b.app.Close)
			b.app.Project(b.view)
			apptest.Start(t, b.app)
			b.own, b.other = booksOwner{ctx: t.Context()}, booksOwner{ctx: t.Context()}
			if cfg.Tenants {
				b.own = booksOwner{apptest.AddTenant(t, b.app, "acme"), "acme"}
				b.other = booksOwner{apptest.AddTenant(t, b.app, "bolt"), "bolt"}
			}
			var err error
			b.letters, err = letteradmin.New(b.pool, deadletter.Config{})
			livetest.Check(t, err)
			test(t, b)
		})
	}
}

// post stores one commit: as one append, or with an append for each posting.
func (b *books) post(o booksOwner, apart bool, postings ...booksPosted) (token eventstore.Token) {
	b.t.Helper()
	var writes []eventstore.Write
	for _, p := range postings {
		data, err := booksEvents.Encode(p)
		livetest.Check(b.t, err)
		stream := eventstore.NewStreamID("account", p.Account)
		if o.tenant != "" {
			stream = stream.InTenant(o.tenant)
		}
		if n := len(writes); n > 0 && writes[n-1].Stream == stream && !apart {
			writes[n-1].Events = append(writes[n-1].Events, data)
		} else {
			writes = append(writes, eventstore.To(stream, eventstore.AnyVersion, data))
		}
	}
	size := len(writes)
	if apart {
		size = 1
	}
	livetest.Check(b.t, pgx.BeginFunc(o.ctx, b.pool, func(tx pgx.Tx) error {
		for part := range slices.Chunk(writes, size) {
			result, err := b.app.WithTx(tx).Append(o.ctx, part...)
			if err != nil {
				return err
			}
			token = result.Token
		}
		return nil
	}))
	return token
}

func booksEntry(from, to, reference string) []booksPosted {
	return []booksPosted{{from, "", -100}, {to, reference, 100}}
}

// balances reads the rows of o in one statement.
func (b *books) balances(o booksOwner) map[string]int64 {
	b.t.Helper()
	page, err := b.view.Find(o.ctx, b.pool, projection.Query{})
	livetest.Check(b.t, err)
	cents := map[string]int64{}
	for _, row := range page.Rows {
		cents[row.Key] = row.State.Cents
	}
	return cents
}

func (b *books) wantBalances(o booksOwner, want map[string]int64) {
	b.t.Helper()
	if got := b.balances(o); !maps.Equal(got, want) {
		b.t.Errorf("the balances are %v, want %v", got, want)
	}
}

func (b *books) read(o booksOwner, account string, token eventstore.Token) error {
	_, err := b.view.Get(o.ctx, b.pool, account, projection.AtLeast(token), projection.Within(livetest.Timeout))
	return err
}

// wantWait checks that a token read and the status name the failed event of a stream, and the remedy.
func (b *books) wantWait(token eventstore.Token, account string) *projection.ParkedError {
	t := b.t
	t.Helper()
	err := b.read(b.own, "unrelated", token)
	parked, ok := errors.AsType[*projection.ParkedError](err)
	if !ok || parked.WaitsAt.IsZero() {
		t.Fatalf("got %v, want an error that says that the view waits", err)
	}
	var stream string
	livetest.Check(t, b.pool.QueryRow(t.Context(), "SELECT stream_id FROM daybook.letters WHERE letter = $1 AND position = $2", parked.Letter, parked.Position.Ordinal()).Scan(&stream))
	show := "daybook deadletter show " + parked.Letter.String()
	if !strings.HasSuffix(stream, account) || !strings.Contains(err.Error(), show) || !strings.Contains(err.Error(), stream) {
		t.Errorf("got %v for a dead letter of %s, want the event of %s and the remedy", err, stream, account)
	}
	status, err := overview.Read(t.Context(), b.pool, "")
	livetest.Check(t, err)
	if !slices.ContainsFunc(status.Problems, func(p overview.Problem) bool {
		return p.Severity != overview.Info && p.Subject.Tenant == b.own.tenant && strings.Contains(p.Remedy, show) &&
			strings.Contains(p.Summary, "waits before the commit") && strings.Contains(p.Summary, "books.posted at position "+parked.Position.String())
	}) {
		t.Errorf("the status does not say that the view waits: %+v", status.Problems)
	}
	return parked
}

func (b *books) awaitParked() {
	b.t.Helper()
	livetest.Until(b.t, b.pool, "the dead letter is parked", "SELECT EXISTS (SELECT FROM daybook.letters WHERE state = 'parked' AND attempts = 5)")
}

func (b *books) awaitResumed() {
	b.t.Helper()
	livetest.Until(b.t, b.pool, "nothing waits", "SELECT NOT EXISTS (SELECT FROM daybook.parked)")
	livetest.Check(b.t, apptest.WaitIdle(b.t, b.app))
}

func (b *books) repair(parked *projection.ParkedError) {
	b.t.Helper()
	b.awaitParked()
	b.repaired.Store(true)
	_, err := b.letters.Redrive(b.t.Context(), deadletter.One(parked.Letter), deadletter.Options{Actor: "ann"})
	livetest.Check(b.t, err)
}

func TestTrialBalanceIsZeroWhileAFoldFailsOnOneSide(t *testing.T) {
	t.Parallel()
	eachKindOfBooks(t, func(t *testing.T, b *books) {
		const readings, poisoned, repaired = 500, 40, 400
		var parked *projection.ParkedError
		want := map[string]int64{}
		for i := range readings {
			if i%4 == 0 {
				from, to, reference := fmt.Sprint("a", i%3), fmt.Sprint("b", i%5), "zero\x00byte"
				if i == poisoned {
					reference = "poison"
				}
				token := b.post(b.own, i%8 == 4, booksEntry(from, to, reference)...)
				want[from] -= 100
				want[to] += 100
				if i == poisoned || i == repaired {
					parked = b.wantWait(token, "b0")
				}
			}
			if i == 2*poisoned && b.other.tenant != "" {
				livetest.Check(t, b.read(b.other, "x", b.post(b.other, false, booksEntry("x", "y", "")...)))
				if b.view.Global {
					want["x"], want["y"] = -100, 100
				}
			}
			if i == repaired {
				b.repair(parked)
			}
			var sum int64
			for _, cents := range b.balances(b.own) {
				sum += cents
			}
			if sum != 0 {
				t.Fatalf("reading %d: the trial balance is %d", i, sum)
			}
		}
		b.awaitResumed()
		b.wantBalances(b.own, want)
		if row, err := b.view.Get(b.own.ctx, b.pool, "b1"); err != nil || row.Reference != "zero\ufffdbyte" {
			t.Errorf("got %q and the error %v, want U+FFFD for the zero byte", row.Reference, err)
		}
	})
}

// The commit of one key is parked whole, and other keys go on up to a commit that needs that key.
func TestWholeCommitOfOneKeyIsParkedWhole(t *testing.T) {
	t.Parallel()
	for _, apart := range []bool{false, true} {
		t.Run(fmt.Sprint("apart ", apart), func(t *testing.T) {
			t.Parallel()
			eachKindOfBooks(t, func(t *testing.T, b *books) {
				b.post(b.own, apart, booksPosted{"a", "", 1}, booksPosted{"a", "poison", 2}, booksPosted{"a", "", 4})
				b.awaitParked()
				b.post(b.own, apart, booksPosted{"a", "", 8}, booksPosted{"a", "", 16})
				livetest.Check(t, b.read(b.own, "b", b.post(b.own, apart, booksEntry("b", "c", "")...)))
				parked := b.wantWait(b.post(b.own, apart, booksEntry("c", "a", "")...), "a")
				b.wantBalances(b.own, map[string]int64{"b": -100, "c": 100})
				b.repair(parked)
				b.awaitResumed()
				b.wantBalances(b.own, map[string]int64{"a": 131, "b": -100, "c": 0})
			})
		})
	}
}

func TestDiscardLeavesOutOnlyTheFailedEventOfACommit(t *testing.T) {
	t.Parallel()
	for _, first := range []string{"a", "b"} {
		t.Run("after an event of "+first, func(t *testing.T) {
			t.Parallel()
			eachKindOfBooks(t, func(t *testing.T, b *books) {
				token := b.post(b.own, false, booksPosted{first, "", 1}, booksPosted{"a", "poison", 2}, booksPosted{"a", "", 4})
				b.awaitParked()
				parked, ok := errors.AsType[*projection.ParkedError](b.read(b.own, "a", token))
				if !ok {
					t.Fatal("the token read does not name the dead letter")
				}
				b.wantBalances(b.own, nil)
				_, err := b.letters.Discard(t.Context(), deadletter.One(parked.Letter), deadletter.Options{Actor: "ann", Reason: "a test entry"})
				livetest.Check(t, err)
				b.awaitResumed()
				want := map[string]int64{"a": 4}
				want[first]++
				b.wantBalances(b.own, want)
			})
		})
	}
}
