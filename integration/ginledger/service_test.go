// Package ginledger tests a ledger behind Gin, in two processes, through a kill and a rolling release.
package ginledger

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os/signal"
	"syscall"

	"github.com/gin-gonic/gin"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
)

// line moves millionths of a commodity.
type line struct {
	Account, Commodity string
	Millionths         int64
}

// The first release.
type (
	post   struct{ Lines []line }
	posted struct{ Millionths int64 }
)

func (c post) lines() []line     { return c.Lines }
func (post) event(l line) posted { return posted{l.Millionths} }
func (e posted) amount() int64   { return e.Millionths }

// The second release adds a field to its command and to its event.
type (
	postWithMemo struct {
		Lines []line
		Memo  string `oldcode:"ignore"`
	}
	postedWithMemo struct {
		Millionths int64
		Memo       string `oldcode:"wait"`
	}
)

func (c postWithMemo) lines() []line               { return c.Lines }
func (c postWithMemo) event(l line) postedWithMemo { return postedWithMemo{l.Millionths, c.Memo} }
func (e postedWithMemo) amount() int64             { return e.Millionths }

type (
	event            interface{ amount() int64 }
	command[E event] interface {
		lines() []line
		event(line) E
	}
)

// receipt has the balance after each line, so it shows a duplicate that was decided again.
type receipt struct{ Balances []int64 }

func runRelease(ctx context.Context, w livetest.Worker) error {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM)
	defer stop()
	app := daybook.New(w.Pool, daybook.Config{})
	if w.Role == "first" {
		return serve[post, posted](ctx, app)
	}
	return serve[postWithMemo, postedWithMemo](ctx, app)
}

func register[C command[E], E event](app *daybook.App) {
	events := eventstore.NewCatalog(eventstore.TypeOf[E]("account.posted"))
	accounts := daybook.Aggregate(app, aggregate.Define("account", func(balance int64, e E) int64 { return balance + e.amount() }, events))
	daybook.Transaction(app, "entry.post", func(_ context.Context, w *aggregate.Work, c C) (r receipt, _ error) {
		for _, l := range c.lines() {
			account := accounts.In(w, l.Account+" "+l.Commodity)
			account.Append(c.event(l))
			balance, err := account.State()
			if err != nil {
				return r, err
			}
			r.Balances = append(r.Balances, balance)
		}
		return r, nil
	})
	app.Project(projection.View[string, int64]{Name: "balances", Version: 1, Events: events, Folds: []projection.Fold[string, int64]{
		projection.On(projection.ByStream, func(balance int64, e projection.Event[E]) int64 { return balance + e.Payload.amount() }),
	}})
}

func serve[C command[E], E event](ctx context.Context, app *daybook.App) error {
	register[C](app)
	api, err := commandhttp.New(commandhttp.Config{Bus: app.Bus(), Caller: commandhttp.Anonymous})
	if err != nil {
		return err
	}
	gin.SetMode(gin.ReleaseMode)
	engine := gin.New()
	engine.POST("/entries", func(c *gin.Context) {
		var entry C
		if c.BindJSON(&entry) != nil {
			return
		}
		result, _, err := app.Call[receipt](c.Request.Context(), "", entry)
		if err != nil {
			api.WriteError(c.Writer, c.Request, err)
			return
		}
		c.JSON(http.StatusCreated, result)
	})
	if err := app.Migrate(ctx); err != nil {
		return err
	}
	return app.Run(ctx, func(ctx context.Context) error {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return err
		}
		server := &http.Server{Handler: api.Middleware(commandhttp.Routes{SQLReads: commandhttp.NoSQL})(engine)}
		go server.Serve(listener) // it returns at Shutdown
		fmt.Printf("http://%s\n", listener.Addr())
		<-ctx.Done()
		return server.Shutdown(context.WithoutCancel(ctx))
	})
}
