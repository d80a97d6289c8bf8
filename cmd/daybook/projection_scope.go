package main

import (
	"context"
	"io"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/projection/admin"
)

// explainInterval is the time between two looks at an awaited rebuild with a scope. A quick one prints nothing.
const explainInterval = 2 * time.Second

func rebuildsOf(all []admin.Status) (pending []admin.PendingRebuild) {
	for _, s := range all {
		pending = append(pending, s.Rebuilds...)
	}
	return pending
}

// explainWait prints the states of the projection's pending rebuilds with a scope as they change, until stop is called.
func (c *projectionCLI) explainWait(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		printed := map[string]bool{}
		for backoff.Sleep(ctx, explainInterval) {
			all, _ := c.ops.Show(ctx, c.name) // the wait itself reports a failing database
			current := map[string]bool{}
			for _, r := range rebuildsOf(all) {
				line := r.String()
				if !printed[line] {
					printf(c.errOut, "%s\n", line)
				}
				current[line] = true
			}
			printed = current
		}
	}()
	return func() {
		cancel()
		<-stopped
	}
}

// cancel calls [admin.Projections.Cancel], and says what that has ended.
func (c *projectionCLI) cancel(ctx context.Context) error {
	all, _ := c.ops.Show(ctx, c.name) // Cancel reports an unknown name or a failing database
	if err := c.ops.Cancel(ctx, c.name); err != nil {
		return err
	}
	pending := rebuildsOf(all)
	if len(pending) == 0 {
		return printf(c.errOut, "cancelled the pending build of %s\n", c.name)
	}
	for _, r := range pending {
		printf(c.errOut, "cancelled the rebuild of %s\n", r.Scope.String())
	}
	return nil
}

func printRebuilds(out io.Writer, all []admin.Status) (err error) {
	for i, r := range rebuildsOf(all) {
		if i == 0 {
			printLine(out)
		}
		err = printf(out, "%s\n", r.String())
	}
	return err
}

// describeScope returns the scope that a recorded rebuild has asked for, and the one that it has used if that is wider.
func describeScope(a admin.Action) string {
	requested := admin.Scope{Stream: a.Stream, Tenant: a.Tenant}
	switch {
	case requested == admin.Scope{}: // also after an erasure or a deletion, which removes the names
		return orDash(a.Scope)
	case a.Scope == "everything", a.Scope == "tenant" && a.Stream != "":
		return requested.String() + ", widened to " + a.Scope
	}
	return requested.String()
}
