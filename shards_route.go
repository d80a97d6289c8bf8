package daybook

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/outage"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/placement"
)

// maxRoutes limits the number of tenants whose shard a process remembers.
const maxRoutes = 1 << 17

// reconnectDelay is the longest time after which a browser asks again for an event stream that was not available.
const reconnectDelay = 2 * time.Second

// For returns the App and the pool of the shard that serves the tenant of ctx. It usually takes no query. Call it for
// each request, because a tenant can move.
//
// It fails if the tenant is missing, unknown, suspended or moving. The error matches [eventstore.ErrUnavailable] if the
// tenant may be on a shard that is down.
func (s *Shards) For(ctx context.Context) (*App, *pgxpool.Pool, error) {
	tenant := tenancy.From(ctx)
	s.mu.RLock()
	app := s.apps[s.routes[tenant]]
	s.mu.RUnlock()
	if app != nil && !s.cluster.Silent(app.cfg.shard) && app.serves(ctx, tenant) {
		return app, app.pool, nil
	}
	shard, state, err := s.locate(ctx, tenant)
	if err == nil && !tenancy.IsWorker(ctx, tenant) {
		err = state.Refusal(tenant)
	}
	if err != nil {
		return nil, nil, err
	}
	app = s.apps[shard]
	if _, err := app.open(ctx); err != nil {
		return nil, nil, outage.MarkElsewhere(placement.Blame(shard, pgsql.MarkOutage(err)))
	} else if app.restoring.Load() && !tenancy.IsWorker(ctx, tenant) {
		return nil, nil, outage.MarkElsewhere(placement.Blame(shard, fmt.Errorf("%w: it is repeating the erasures of a restore", eventstore.ErrUnavailable)))
	}
	return app, app.pool, nil
}

// serves reports whether the App is open and tenant is active there.
func (a *App) serves(ctx context.Context, tenant string) bool {
	r := a.opened.Load()
	if r == nil || a.restoring.Load() {
		return false
	}
	// The new context drops the mark of a worker, which would also be admitted to a shard that its tenant has left.
	check, cancel := context.WithTimeout(WithTenant(context.Background(), tenant), placement.Timeout)
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	_, err := r.store.Tenant(check)
	return err == nil
}

// Locate returns the App of the shard that holds a tenant in any state, for example to resume it with [App.Tenants].
func (s *Shards) Locate(ctx context.Context, tenant string) (*App, error) {
	shard, _, err := s.locate(ctx, tenant)
	return s.apps[shard], err
}

// locate asks the shards, and updates the tenant's route.
func (s *Shards) locate(ctx context.Context, tenant string) (string, tenancy.State, error) {
	if s.mistake != nil {
		return "", "", s.mistake
	}
	shard, state, err := s.cluster.Locate(ctx, tenant)
	s.mu.Lock()
	defer s.mu.Unlock()
	if delete(s.routes, tenant); err != nil {
		return "", "", outage.MarkElsewhere(fmt.Errorf("daybook: %w", err))
	}
	if len(s.routes) >= maxRoutes {
		for other := range s.routes {
			delete(s.routes, other)
			break
		}
	}
	s.routes[strings.Clone(tenant)] = shard
	return shard, state, nil
}

// Send is [App.Send] on the shard of the tenant of ctx. It follows a tenant that has moved. During the move, it fails
// with [eventstore.ErrTenantMoved].
func (s *Shards) Send(ctx context.Context, id string, command any, opts ...bus.SendOption) (bus.Reply, error) {
	return onShard(ctx, s, func(app *App) (bus.Reply, error) { return app.Send(ctx, id, command, opts...) })
}

// Enqueue is [App.Enqueue] on the shard of the tenant of ctx, which it finds as [Shards.Send] does.
func (s *Shards) Enqueue(ctx context.Context, id string, command any, opts ...bus.SendOption) (uuid.UUID, error) {
	return onShard(ctx, s, func(app *App) (uuid.UUID, error) { return app.Enqueue(ctx, id, command, opts...) })
}

// onShard calls f with the tenant's App, and once more if the tenant turns out to be active on another shard.
func onShard[T any](ctx context.Context, s *Shards, f func(*App) (T, error)) (result T, _ error) {
	app, _, err := s.For(ctx)
	if err != nil {
		return result, err
	}
	if result, err = f(app); errors.Is(err, eventstore.ErrTenantMoved) && !errors.Is(err, eventstore.ErrUnconfirmed) {
		if shard, state, _ := s.locate(ctx, tenancy.From(ctx)); state == tenancy.Active && s.apps[shard] != app {
			return f(s.apps[shard])
		}
	}
	return result, err
}

// Handler calls build for each shard, and returns a handler that passes each request to the shard of its tenant.
// tenantOf returns the tenant of the authenticated caller, which is added to the request's context.
//
// A request without a tenant goes to the first shard's handler, which can refuse it or serve a public page. The answer
// is 403 for an unknown or suspended tenant, and 503 for a tenant that is moving or whose shard is down. A browser
// would give up an event stream after a 503, so such a request gets the problem event of package viewhttp, and reconnects.
func (s *Shards) Handler(tenantOf func(*http.Request) string, build func(*App, *pgxpool.Pool) (http.Handler, error)) (http.Handler, error) {
	if s.mistake != nil {
		return nil, s.mistake
	}
	handlers := map[*App]http.Handler{}
	for name, app := range s.apps {
		var err error
		if handlers[app], err = build(app, app.pool); err != nil {
			return nil, placement.Blame(name, err)
		}
	}
	first := s.apps[s.cluster.Names()[0]]
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r = r.WithContext(WithTenant(r.Context(), tenantOf(r)))
		switch app, _, err := s.For(r.Context()); {
		case err == nil, errors.Is(err, eventstore.ErrNoTenant):
			handlers[cmp.Or(app, first)].ServeHTTP(w, r)
		case errors.Is(err, eventstore.ErrUnknownTenant):
			writeProblem(w, http.StatusForbidden, "tenant-unknown")
		case errors.Is(err, eventstore.ErrTenantSuspended):
			writeProblem(w, http.StatusForbidden, "tenant-suspended")
		case errors.Is(err, eventstore.ErrTenantMoved):
			writeUnavailable(w, r, "tenant-moved")
		default:
			if r.Context().Err() == nil {
				s.cfg.Logger.Error("request failed", "status", http.StatusServiceUnavailable, "error", err)
			}
			writeUnavailable(w, r, "")
		}
	}), nil
}

// writeUnavailable asks the client to try again.
func writeUnavailable(w http.ResponseWriter, r *http.Request, rule string) {
	const streamType = "text/event-stream"
	if r.Method != http.MethodGet || !strings.EqualFold(r.Header.Get("Accept"), streamType) { // as EventSource sends it
		writeProblem(w, http.StatusServiceUnavailable, rule)
		return
	}
	w.Header().Set("Content-Type", streamType)
	w.Header().Set("Cache-Control", "no-store")
	// The ID replaces that of the client's last row, so that the next stream sends the row and thus ends the problem.
	_, _ = fmt.Fprintf(w, "retry: %d\n\nevent: problem\ndata: {\"kind\":\"unavailable\"}\nid: unavailable\n\n", backoff.Jitter(reconnectDelay).Milliseconds())
}

// writeProblem answers with the problem details of RFC 9457. The rules are those of package commandhttp.
func writeProblem(w http.ResponseWriter, status int, rule string) {
	if rule != "" {
		rule = fmt.Sprintf(`,"rule":%q`, rule)
	}
	if status == http.StatusServiceUnavailable {
		w.Header().Set("Retry-After", "1")
	}
	w.Header().Set("Content-Type", "application/problem+json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = fmt.Fprintf(w, `{"type":"about:blank","title":%q,"status":%d%s}`, http.StatusText(status), status, rule)
}
