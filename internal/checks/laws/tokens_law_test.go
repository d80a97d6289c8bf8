package laws

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"pgregory.net/rapid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

var (
	tokenForms   = []string{"keyed", "unkeyed", "decided"}
	tokenClients = []string{tokenNewest, tokenCommas, tokenLines, tokenRouted}
	tokenStrays  = []string{"", "malformed", "foreign", "beyond the log"}
)

// Law 2: a client that passes on its token reads all that its commands wrote or decided on.
func TestTokenCoversCommands(t *testing.T) {
	for _, interval := range viewIntervals() {
		t.Run(fmt.Sprint("view interval ", interval), func(t *testing.T) { tokenCheckCommands(t, interval) })
	}
}

func tokenCheckCommands(t *testing.T, interval time.Duration) {
	apps := map[bool]*tokenApp{false: tokenOpenApp(t, false, interval, "one"), true: tokenOpenApp(t, true, interval, "four", "inline")}
	for _, a := range apps {
		livetest.Start(t, func(ctx context.Context) error { return a.Run(ctx) })
	}
	groups := 0
	for _, c := range []struct {
		name     string
		programs int
		family   tokenFamily
	}{
		{"handlers", 800, tokenFamily{[]string{tokenMerges}, tokenForms, tokenDecisions, []string{""}}},
		{"several tokens", 100, tokenFamily{[]string{tokenCommas}, []string{"decided"}, []tokenAction{tokenAdd}, []string{""}}},
		{"newest token", 300, tokenFamily{[]string{tokenNewest}, []string{"decided"}, []tokenAction{tokenAdd}, []string{""}}},
		{"all", 500, tokenFamily{tokenClients, tokenForms, tokenDecisions, tokenStrays}},
	} {
		t.Run(c.name, func(t *testing.T) {
			check(t, c.programs, func(t *rapid.T) {
				groups++
				p := c.family.draw(t, fmt.Sprint("g", groups))
				if err := p.run(t.Context(), apps[p.Tenant != ""], func() {}); err != nil {
					t.Fatal(err)
				}
			})
		})
	}

	call := func(form string, action tokenAction, group, name string) tokenCall {
		item := tokenItem{"cached", group, name}
		return tokenCall{Form: form, Script: tokenScript{Steps: []tokenStep{{action, item, item}}}}
	}
	secondClick := call("decided", tokenEnsure, "click", "a")
	secondClick.Before = []tokenItem{{"cached", "click", "a"}}
	for name, p := range map[string]tokenProgram{
		"empty reply":  {Client: tokenMerges, Calls: []tokenCall{call("keyed", tokenCompareAdd, "empty", "a")}},
		"second click": {Client: tokenNewest, Calls: []tokenCall{secondClick}},
		"two orders":   {Client: tokenNewest, Calls: []tokenCall{call("decided", tokenAdd, "two", "a"), call("decided", tokenAdd, "two", "b")}},
		"commas":       {Client: tokenCommas, Calls: []tokenCall{call("decided", tokenAdd, "commas", "a"), call("decided", tokenAdd, "commas", "b")}},
	} {
		p.View, p.Held = "four", p.Calls[0].Script.Steps[0].Item
		t.Run(name, func(t *testing.T) { livetest.Check(t, p.run(t.Context(), apps[false], func() {})) })
	}
	t.Run("other epochs", func(t *testing.T) { tokenOtherEpochs(t, apps[true]) })
	t.Run("live view", func(t *testing.T) { tokenLiveView(t, apps[false]) })
	t.Run("cached boundary", func(t *testing.T) {
		a := apps[false]
		first := tokenItem{"snapped", "long", "first"}
		for _, item := range append([]tokenItem{first}, slices.Repeat([]tokenItem{{"cached", "long", "a"}}, 40)...) {
			_, err := a.append(t.Context(), tokenStep{Item: item})
			livetest.Check(t, err)
		}
		for range 3 {
			reply, err := a.Send(t.Context(), "long", tokenKeyed(call("keyed", tokenBoundary, "long", "a").Script))
			livetest.Check(t, err)
			livetest.Check(t, a.wantCovered(t.Context(), reply.Token, first, 1))
		}
	})
}

func (p tokenProgram) run(ctx context.Context, a *tokenApp, enqueued func()) error {
	if p.Tenant != "" {
		ctx = daybook.WithTenant(ctx, p.Tenant)
	}
	hold := &tokenHold{p.View, p.Held.id(), make(chan struct{})}
	release := sync.OnceFunc(func() { close(hold.released) })
	defer release()
	a.hold.Store(hold)

	model := tokenModel{map[tokenItem]int{}, map[tokenItem]int{}}
	client := &tokenClient{app: a, kind: p.Client, enqueued: enqueued}
	for n, call := range p.Calls {
		if err := client.perform(ctx, call, fmt.Sprint(p.Held.Group, "/", n), model); err != nil {
			return fmt.Errorf("%s: call %d, %+v: %w", p.Client, n, call, err)
		}
	}
	for _, held := range []bool{true, false} {
		counts, err := client.list(ctx, p.View, held)
		if err != nil {
			return fmt.Errorf("%s: read: %w", p.Client, err)
		}
		for item, owed := range model.owed {
			if counts != nil && counts[item.id()] < owed {
				return fmt.Errorf("%s: the view %q has %d events of %v, want %d", p.Client, p.View, counts[item.id()], item, owed)
			}
		}
		release()
	}
	if m := a.mirrors[p.View]; m != nil && p.Client == tokenMerges {
		return m.wantOwed(ctx, client, model)
	}
	return nil
}

func (m *tokenMirror) wantOwed(ctx context.Context, client *tokenClient, model tokenModel) error {
	token, err := client.merged()
	if err == nil {
		err = m.WaitFor(ctx, client.app.pool, token)
	}
	rows := m.target.Rows(eventstore.MetadataFrom(ctx).Tenant)
	for item, owed := range model.owed {
		if err == nil && rows[item.id()].N < owed {
			return fmt.Errorf("the mirror %q has %d events of %v, want %d", m.Name(), rows[item.id()].N, item, owed)
		}
	}
	return err
}

func (c *tokenClient) perform(ctx context.Context, call tokenCall, key string, model tokenModel) error {
	for _, item := range call.Before {
		if _, err := c.app.step(ctx, 0, tokenStep{Action: tokenAdd, Item: item}); err != nil {
			return err
		}
		model.stored[item]++
	}
	text, err := c.call(ctx, call, key)
	if err == nil && call.Repeated {
		text, err = c.call(ctx, call, key)
	}
	if err != nil {
		return err
	}
	c.keep(text)
	for _, s := range call.Script.Steps {
		model.apply(s)
	}
	token, err := c.merged()
	for item, owed := range model.owed {
		if err == nil && owed > 0 {
			err = c.app.wantCovered(ctx, token, item, owed)
		}
	}
	return err
}

// wantCovered checks that a read would wait for an event, whichever segment lags and whichever key is blocked.
func (a *tokenApp) wantCovered(ctx context.Context, token eventstore.Token, item tokenItem, version int) error {
	for e, err := range a.Store().ReadStream(ctx, item.stream(ctx), eventstore.Range{From: eventstore.Version(version), Limit: 1}) {
		covers := func(m eventstore.Mark) bool {
			return m.Partition == e.Partition && !e.Position.After(m.Position) && (m.Streams == nil || slices.Contains(m.Streams, protocol.StreamHash(e.Stream)))
		}
		if err != nil || slices.ContainsFunc(token.Marks(), covers) {
			return err
		}
	}
	return fmt.Errorf("the token %v does not cover event %d of %v", token.Marks(), version, item)
}

// Commands on a hot stream decide on appends that are not committed yet, and whose positions are unknown.
func TestTokenCoversHotStreams(t *testing.T) {
	t.Parallel()
	type glance struct{ Writes bool }
	hot := tokenItem{"hot", "hot", "spot"}
	a := tokenNewApp(pgtest.New(t), daybook.Config{})
	t.Cleanup(a.Close)
	type ticked struct{}
	clocks := daybook.Aggregate(a.App, aggregate.Define(hot.Category, func(n int, _ ticked) int { return n + 1 },
		eventstore.NewCatalog(eventstore.TypeOf[ticked]("hot.ticked")), aggregate.PartitionedBy(func(id string) string { return id })))
	tick := func(int) ([]ticked, error) { return []ticked{{}}, nil }
	daybook.Handle(a.App, "glance", func(ctx context.Context, id string, c glance) (bus.Reply, error) {
		receipt, err := aggregate.Transact(ctx, a.Store(), func(w *aggregate.Work) error {
			if _, err := clocks.In(w, hot.id()).State(); err != nil || !c.Writes {
				return err
			}
			return clocks.In(w, id).Decide(tick)
		})
		return bus.Reply{Version: receipt.Versions[hot.stream(ctx)]}, err
	})
	ctx := t.Context()
	livetest.Check(t, a.Migrate(ctx))
	var callers errgroup.Group
	for caller := range 8 {
		callers.Go(func() error {
			for n := range 6 {
				if _, err := clocks.Handle(ctx, hot.id(), tick); err != nil {
					return err
				}
				reply, err := a.Send(ctx, fmt.Sprint(caller), glance{Writes: n%3 < 2})
				if err == nil {
					err = a.wantCovered(ctx, reply.Token, hot, int(reply.Version))
				}
				if err != nil {
					return err
				}
			}
			return nil
		})
	}
	livetest.Check(t, callers.Wait())
}

// tokenChild executes the queued commands and runs the views. It dies after a command has taken effect, before the
// command's operation has its token.
func tokenChild(ctx context.Context, w livetest.Worker) error {
	executed := func(next bus.Handler) bus.Handler {
		return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
			reply, err := next(ctx, c)
			if !reply.Repeated {
				fmt.Println("executed")
				<-ctx.Done()
			}
			return reply, err
		}
	}
	return tokenNewApp(w.Pool, daybook.Config{Tenants: true, Lease: time.Second, Middleware: []bus.Middleware{executed}}).Run(ctx)
}

func TestTokenCoversCommandsWithKills(t *testing.T) {
	testscale.Long(t)
	a := tokenOpenApp(t, true, 0)
	spawn := func() *livetest.Process { return livetest.Spawn(t, livetest.Child{DB: a.pool, Role: "tokens"}) }
	child := spawn()
	family := tokenFamily{[]string{tokenMerges, tokenNewest}, []string{"keyed", "decided"}, tokenDecisions, tokenStrays}
	groups := 0
	check(t, 40, func(t *rapid.T) {
		groups++
		p := family.draw(t, fmt.Sprint("g", groups))
		p.Tenant = "acme"
		killed := rapid.IntRange(0, len(p.Calls)-1).Draw(t, "killed")
		for n := range p.Calls {
			p.Calls[n].Queued = n == killed
		}
		kill := sync.OnceFunc(func() {
			child.WaitForLine("executed")
			child.Kill()
			child.Wait()
			child = spawn()
		})
		if err := p.run(t.Context(), a, kill); err != nil {
			t.Fatal(err)
		}
	})
}
