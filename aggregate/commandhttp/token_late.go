package commandhttp

import (
	"cmp"
	"fmt"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/base/finding"
)

// reminderInterval is the time after which a route is logged again, with its new count.
const reminderInterval = time.Hour

// routeCounts counts the requests of each route that something has happened to.
type routeCounts struct {
	mu     sync.Mutex
	routes map[string]routeCount
}

type routeCount struct {
	requests int64
	loggedAt time.Time
}

// add counts a request, and reports whether the route is due to be logged.
func (c *routeCounts) add(route string, now time.Time) (requests int64, due bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.routes == nil {
		c.routes = map[string]routeCount{}
	}
	count := c.routes[route]
	count.requests++
	due = now.Sub(count.loggedAt) >= reminderInterval
	if due {
		count.loggedAt = now
	}
	c.routes[route] = count
	return count.requests, due
}

// unnamedRoute stands for the routes of a router that does not set [http.Request.Pattern] where the middleware sees it.
const unnamedRoute = "(unnamed)"

func (req *request) route() string { return cmp.Or(req.r.Pattern, unnamedRoute) }

// reportLateToken logs a finding, at most hourly for each route.
func (req *request) reportLateToken() {
	api := req.api
	route := req.route()
	requests, due := api.late.add(route, time.Now())
	if !due {
		return
	}
	found := []finding.Finding{{
		Code: "token-late", Subject: route, Remedy: "send commands before you write the response, or put Reply.Token into the body",
		Cause: fmt.Sprintf("route %s sent a command after its response had begun, so the client lacks its %s (requests so far: %d)",
			route, TokenHeader, requests),
	}}
	logger := api.cfg.Logger
	if app := instrument.OfBus(api.cfg.Bus); app != nil {
		logger = cmp.Or(api.ownLogger, app.Logger)
		found[0].Remedy += fmt.Sprintf("; to accept the risk, add %q to the App's Config.Accept", found[0].ID())
		finding.Accept(found, app.Accept)
	}
	finding.Log(logger, found[0])
}
