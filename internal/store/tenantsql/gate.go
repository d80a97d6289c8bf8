package tenantsql

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// CacheTime is how long a process can take a tenant for active after it has changed. Tests can shorten it; see
// [pgsql.TestCacheSetting].
const CacheTime = time.Second

var cacheTimeSQL = pgsql.CacheTimeSQL(CacheTime)

// Gate checks tenants, and remembers the active ones. While it is in use, it takes two queries per CacheTime, however
// many tenants there are. Appends do not rely on it, because the database checks them again. The zero value is ready.
type Gate struct {
	mu         sync.Mutex
	active     map[string][]byte // the secret of each
	changes    string            // store.tenant_changes when active was read
	checkedAt  time.Time         // when the query that confirmed changes was sent
	cacheTime  time.Duration
	refreshing bool
}

// Admit returns the tenant's secret if the store serves the tenant to ctx; see [tenancy.AsWorker]. t.DB must read the
// latest committed state.
func (g *Gate) Admit(ctx context.Context, t Table, tenant string) (secret []byte, _ error) {
	if tenant == "" {
		return nil, tenancy.ErrMissing
	}
	g.mu.Lock()
	secret, known := g.active[tenant]
	age := time.Since(g.checkedAt)
	if known && (age < g.cacheTime/2 || age < g.cacheTime && g.refreshing) {
		g.mu.Unlock()
		return secret, nil
	}
	g.refreshing = true
	g.mu.Unlock()
	return g.lookUp(ctx, t, tenant)
}

func (g *Gate) lookUp(ctx context.Context, t Table, tenant string) (secret []byte, err error) {
	var changes string
	var state tenancy.State
	var cacheTime int64
	sent := time.Now()
	if err = tenancy.CheckName(tenant); err != nil {
		err = fmt.Errorf("%w: %w", eventstore.ErrUnknownTenant, err)
	} else if err = t.DB.QueryRow(ctx, t.sql(lookUpSQL), tenant).Scan(&changes, &state, &secret, &cacheTime); err != nil {
		err = fmt.Errorf("look up tenant %q: %w", tenant, pgsql.MarkOwn(err))
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.refreshing = false; err != nil {
		return nil, err
	}
	g.cacheTime = time.Duration(cacheTime)
	if sent.After(g.checkedAt) {
		if g.checkedAt = sent; changes != g.changes {
			g.changes, g.active = changes, map[string][]byte{}
		}
	}
	if state == tenancy.Active && changes == g.changes {
		g.active[strings.Clone(tenant)] = secret
	}
	if state != tenancy.Unknown && tenancy.IsWorker(ctx, tenant) {
		return secret, nil
	}
	return secret, state.Refusal(tenant)
}

var lookUpSQL = `
SELECT s.tenant_changes::text, coalesce(t.state, ''), t.secret, ` + cacheTimeSQL + `
  FROM {schema}.store s LEFT JOIN {schema}.tenants t ON t.name = $1 WHERE s.singleton`
