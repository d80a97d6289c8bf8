package service

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	handTablesSQL = `
CREATE TABLE keys (tenant text, key text, version bigint NOT NULL, at timestamptz NOT NULL DEFAULT now(), PRIMARY KEY (tenant, key));
CREATE TABLE events (
  position bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, tenant text NOT NULL, stream text NOT NULL, version bigint NOT NULL,
  type text NOT NULL, data bytea NOT NULL, at timestamptz NOT NULL DEFAULT now(),
  CONSTRAINT one_version UNIQUE (tenant, stream, version));
CREATE TABLE outbox (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, tenant text NOT NULL, type text NOT NULL, data bytea NOT NULL)`

	handHistorySQL = `
INSERT INTO events (tenant, stream, version, type, data)
SELECT 't' || n % $1, 'a' || n, version, 'account.posted', $4 FROM generate_series(0, $2 - 1) n, generate_series(1, $3::int) version`

	handHistoryViewsSQL = `
INSERT INTO balances SELECT tenant, stream, count(*) FROM events GROUP BY 1, 2;
INSERT INTO postings_by_category SELECT tenant, '0', count(*) FROM events GROUP BY 1;
INSERT INTO postings_by_amount SELECT tenant, '1', count(*) FROM events GROUP BY 1;
INSERT INTO postings_by_reference SELECT tenant, 'opening', count(*) FROM events GROUP BY 1`
)

// byHand is the service in pgx. It has no cache, sagas, encryption or telemetry.
type byHand struct {
	features
	requests
	pool       *pgxpool.Pool
	committed  chan struct{} // wakes the relay
	relayEnded chan error
	published  atomic.Int64
}

func (h *byHand) launch(ctx context.Context, setup Setup) (err error) {
	if h.pool, err = newPool(ctx, setup.Primary); err != nil {
		return err
	}
	h.committed = make(chan struct{}, 1)
	h.relayEnded = make(chan error, 1)
	go func() {
		defer close(h.relayEnded)
		h.relayEnded <- h.runRelay(ctx)
	}()
	return h.fill(ctx)
}

func (h *byHand) fill(ctx context.Context) error {
	tables := handTablesSQL
	for view := range (Totals{}).byView() {
		tables += "; CREATE TABLE " + view + " (tenant text, key text, value bigint NOT NULL, PRIMARY KEY (tenant, key))"
	}
	if _, err := h.pool.Exec(ctx, tables); err != nil {
		return err
	}
	data, err := json.Marshal(opening)
	if err != nil {
		return err
	}
	if _, err := h.pool.Exec(ctx, handHistorySQL, h.tenants, accounts, history, data); err != nil {
		return err
	}
	h.postings.Add(accounts * history)
	_, err = h.pool.Exec(ctx, handHistoryViewsSQL)
	return err
}

func (h *byHand) close() error {
	if h.pool == nil {
		return nil
	}
	defer h.pool.Close()
	close(h.committed)
	return <-h.relayEnded
}

func (h *byHand) play(ctx context.Context, t Traffic) (Latencies, error) {
	seen, err := t.play(ctx, t.plan(&h.requests, h.features), h.handle)
	return Latencies{Seen: seen}, err
}

func (*byHand) rate(context.Context, load) (float64, error) { return 0, errors.ErrUnsupported }

func (h *byHand) handle(ctx context.Context, a arrival) error {
	err := h.write(ctx, a.request)
	if conflict, ok := errors.AsType[*pgconn.PgError](err); ok && conflict.ConstraintName == "one_version" {
		return h.handle(ctx, a)
	}
	if err != nil {
		return err
	}
	select {
	case h.committed <- struct{}{}:
	default:
	}
	if !a.read {
		return nil
	}
	return h.pool.QueryRow(ctx, "SELECT value FROM "+a.view+" WHERE tenant = $1 AND key = $2", h.tenant(a.owner), a.id).Scan(new(int64))
}

// write reads the stream, and then stores all effects of the command in one transaction.
func (h *byHand) write(ctx context.Context, r request) error {
	tenant := h.tenant(r.owner)
	var version int64
	var stored []byte
	rows, _ := h.pool.Query(ctx, "SELECT version, type, data FROM events WHERE tenant = $1 AND stream = $2 ORDER BY version", tenant, r.id)
	_, err := pgx.ForEachRow(rows, []any{&version, new(string), &stored}, func() error { return json.Unmarshal(stored, new(posted)) })
	if err != nil {
		return err
	}
	data, err := json.Marshal(r.command)
	if err != nil {
		return err
	}
	eventType, changed := effects(r)
	var b pgx.Batch
	b.Queue("INSERT INTO keys (tenant, key, version) VALUES ($1, $2, $3)", tenant, r.key, version+1)
	b.Queue("INSERT INTO events (tenant, stream, version, type, data) VALUES ($1, $2, $3, $4, $5)", tenant, r.id, version+1, eventType, data)
	b.Queue("INSERT INTO outbox (tenant, type, data) VALUES ($1, $2, $3)", tenant, eventType, data)
	for _, row := range changed {
		b.Queue("INSERT INTO "+row.view+" AS v VALUES ($1, $2, 1) ON CONFLICT (tenant, key) DO UPDATE SET value = v.value + 1", tenant, row.key)
	}
	return pgx.BeginFunc(ctx, h.pool, func(tx pgx.Tx) error { return tx.SendBatch(ctx, &b).Close() })
}

type viewRow struct{ view, key string }

// effects returns the type of a command's event, and the rows that count it.
func effects(r request) (eventType string, _ []viewRow) {
	switch c := r.command.(type) {
	case post:
		return "account.posted", []viewRow{
			{"balances", r.id}, {"postings_by_category", strconv.Itoa(c.Category)},
			{"postings_by_amount", strconv.FormatInt(c.Amount/100, 10)}, {"postings_by_reference", c.Reference},
		}
	case signUp:
		return "customer.signed_up", []viewRow{{"customers", r.id}, {"customers_by_plan", c.Plan}, {"customers_by_initial", c.Email[:1]}}
	case order:
		return "order.placed", []viewRow{{"orders", r.id}, {"orders_by_customer", c.Customer}, {"orders_by_product", strconv.Itoa(c.Product)}}
	}
	panic(fmt.Sprintf("unknown command %T", r.command))
}

// runRelay empties the outbox after each commit. Like the App's broker, it only counts the messages.
func (h *byHand) runRelay(ctx context.Context) error {
	for range h.committed {
		var ids []int64
		err := pgx.BeginFunc(ctx, h.pool, func(tx pgx.Tx) error {
			var id int64
			rows, _ := tx.Query(ctx, "SELECT id, tenant, type, data FROM outbox ORDER BY id FOR UPDATE SKIP LOCKED")
			_, err := pgx.ForEachRow(rows, []any{&id, new(string), new(string), new([]byte)}, func() error {
				ids = append(ids, id)
				return nil
			})
			if err == nil && len(ids) > 0 {
				_, err = tx.Exec(ctx, "DELETE FROM outbox WHERE id = ANY($1)", ids)
			}
			return err
		})
		if err != nil {
			return err
		}
		h.published.Add(int64(len(ids)))
	}
	return nil
}

// sent leaves out the history, which has no keys or messages.
func (h *byHand) sent() int64 { return h.made().commands() - accounts*history }

func (h *byHand) settle(ctx context.Context) error {
	for h.published.Load() < h.sent() {
		select {
		case err := <-h.relayEnded:
			return err
		case <-time.After(10 * time.Millisecond):
		}
	}
	return ctx.Err()
}

func (h *byHand) totals() Totals {
	t := h.made()
	t.Published = h.published.Load()
	return t
}

func (h *byHand) verify(ctx context.Context, t Totals) error {
	if t.Published != h.sent() {
		return fmt.Errorf("%d events were published, want %d", t.Published, h.sent())
	}
	want := map[string]int64{"count(*) FROM events": t.commands(), "count(*) FROM keys": h.sent(), "count(*) FROM outbox": 0}
	for view, n := range t.byView() {
		want["coalesce(sum(value), 0)::bigint FROM "+view] = n
	}
	return checkCounts(ctx, h.pool, want)
}
