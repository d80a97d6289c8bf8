package livetest

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/internal/worker/logtail"
)

// StopTicks gives the workers of store an interval that no test outlasts, so that only a demand ends their rest. Call it
// before they start.
func StopTicks(t testing.TB, store *pgstore.Store) {
	t.Helper()
	pace := demand.NewPace("test")
	defer pace.Leave()
	_, err := store.Log().ReadPage(logtail.FollowAt(t.Context(), pace), eventstore.Position{}, eventstore.Filter{}, 1)
	Check(t, err)
	pace.Board().Interval = 1000 * time.Hour
}

// Demands records the demands on workers that a pool sends.
type Demands struct {
	answer func(demand.Demand)

	mu    sync.Mutex
	asked []string
}

// HearDemands returns a copy of pool whose demands are recorded. Unless answer is nil, it gets each before it is sent.
func HearDemands(t testing.TB, pool *pgxpool.Pool, answer func(demand.Demand)) (*pgxpool.Pool, *Demands) {
	heard := &Demands{answer: answer}
	cfg := pool.Config()
	cfg.ConnConfig.Tracer = heard
	return Connect(t, cfg), heard
}

// Take returns the sorted names that were asked since the last call, separated by spaces. "*" stands for all consumers.
func (h *Demands) Take() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	asked := h.asked
	h.asked = nil
	slices.Sort(asked)
	return strings.Join(slices.Compact(asked), " ")
}

// TraceQueryStart implements [pgx.QueryTracer].
func (h *Demands) TraceQueryStart(ctx context.Context, _ *pgx.Conn, query pgx.TraceQueryStartData) context.Context {
	if len(query.Args) != 2 || query.Args[0] != demand.Channel(pgsql.DefaultSchema) {
		return ctx
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, payload := range query.Args[1].([]string) {
		var d demand.Demand
		if json.Unmarshal([]byte(payload), &d) == nil && h.answer != nil {
			h.answer(d)
		}
		h.asked = append(h.asked, cmp.Or(d.Consumer, "*"))
	}
	return ctx
}

// TraceQueryEnd implements [pgx.QueryTracer].
func (*Demands) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}
