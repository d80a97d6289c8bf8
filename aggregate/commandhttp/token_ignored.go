package commandhttp

import (
	"cmp"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/instrument"
)

// reminderInterval is the time after which a route that still ignores tokens is logged again, with its new count.
const reminderInterval = time.Hour

// omission says why a request's token had no effect.
type omission struct{ cause, remedy string }

var (
	noRead = omission{
		"it neither waited for a view nor loaded an aggregate",
		"read views with the request's context, and call Waiter.WaitForRequest before your own SQL; " +
			"if the route needs no token, set Read.Wait to commandhttp.NoWait",
	}
	noPrivilege = omission{
		"its database role may not read the progress of views",
		`give the role the grants of a reader, listed under "Database roles" in docs/operations/deployment.md`,
	}
	queuedHandler = omission{
		"its handler was queued, and runs without the token",
		"if the handler reads a view, wait for that view in Config.Wait, or with Waiter.WaitForRequest in Endpoint.Fill",
	}
)

// ignoredTokens counts the requests that were served without regard to their token. It has at most one entry per route.
type ignoredTokens struct {
	logger *slog.Logger // Config.Logger without its default

	mu     sync.Mutex
	routes map[string]ignoredCount
}

type ignoredCount struct {
	requests int64
	loggedAt time.Time
}

// add counts a request, and reports whether the route is due to be logged.
func (i *ignoredTokens) add(route string, now time.Time) (requests int64, due bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	count := i.routes[route]
	count.requests++
	due = now.Sub(count.loggedAt) >= reminderInterval
	if due {
		count.loggedAt = now
	}
	i.routes[route] = count
	return count.requests, due
}

// reportIfIgnored logs a finding if no read has taken the token. Call it after end. t may be nil.
func (t *tokenReads) reportIfIgnored(why omission) {
	switch {
	case t == nil:
		return
	case t.denied:
		why = noPrivilege
	case t.current.Load() || len(t.stale) > 0:
		return
	}
	api := t.req.api
	route := t.req.r.Pattern
	requests, due := api.ignored.add(route, time.Now())
	if !due {
		return
	}
	found := []finding.Finding{{
		Code: "token-ignored", Subject: route, Remedy: why.remedy,
		Cause: fmt.Sprintf("route %s ignored a %s, and may use stale data: %s (requests so far: %d)", route, TokenHeader, why.cause, requests),
	}}
	logger := api.cfg.Logger
	if app := instrument.OfBus(api.cfg.Bus); app != nil {
		logger = cmp.Or(api.ignored.logger, app.Logger)
		found[0].Remedy += fmt.Sprintf("; to accept the risk, add %q to the App's Config.Accept", found[0].ID())
		finding.Accept(found, app.Accept)
	}
	finding.Log(logger, found[0])
}
