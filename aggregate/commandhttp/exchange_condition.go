package commandhttp

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
)

// condition applies the precondition of a request behind the middleware to the first write that succeeds.
type condition struct {
	r    *http.Request
	rule Precondition

	mu    sync.Mutex
	isMet bool
	metIn joined.Tx // the transaction of that write, or nil
}

// apply implements origin.Request.Conditional.
func (c *condition) apply(ctx context.Context, versioned bool, write func(*eventstore.ExpectedVersion) error) error {
	if isGet(c.r) { // its precondition concerns the response
		return write(nil)
	}
	rule := c.rule
	if versioned && rule == Unversioned {
		rule = Optional
	}
	versions, invalid := parseExpectedVersions(c.r.Header, rule)
	if invalid == nil && len(versions) == 0 {
		return write(nil)
	}
	switch met, err := c.wasMet(ctx); {
	case err != nil:
		return err
	case met:
		return write(nil)
	case invalid != nil && rule == Unversioned:
		return fmt.Errorf("%w: set IfMatch of commandhttp.Routes, or pass bus.IfVersion", invalid)
	case invalid != nil:
		return invalid
	case versioned:
		versions = nil
	}
	err := versions.try(write)
	if err == nil || errors.Is(err, bus.ErrDuplicate) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.isMet = true
		c.metIn = joined.From(ctx)
	}
	return err
}

// wasMet reports whether an earlier write has met the precondition, and has not been rolled back.
func (c *condition) wasMet(ctx context.Context) (bool, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.metIn == nil || c.metIn.Is(joined.From(ctx)) {
		return c.isMet, nil
	}
	fate, err := c.metIn.Fate(ctx)
	return fate != joined.Discarded, err
}
