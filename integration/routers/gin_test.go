package routers

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/gin-gonic/gin"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
)

func init() { gin.SetMode(gin.ReleaseMode) }

// ginService has the middleware around the whole engine.
func ginService(app *daybook.App, api *commandhttp.API) http.Handler {
	// region routes
	engine := gin.New()
	engine.ContextWithFallback = true // c then has the values of the request's context

	engine.POST("/orders", func(c *gin.Context) {
		var place Place
		if c.BindJSON(&place) != nil {
			return
		}
		reply, err := app.Send(c, "", place)
		if err != nil {
			api.WriteError(c.Writer, c.Request, err)
			return
		}
		c.JSON(http.StatusCreated, reply.Result)
	})
	router := api.Middleware(commandhttp.Routes{SQLReads: commandhttp.NoSQL})(engine)
	// endregion
	addGinRoutes(engine, app, api, func(c *gin.Context) context.Context { return c })
	return router
}

// region adapter

func adapt(middleware func(http.Handler) http.Handler) gin.HandlerFunc {
	return func(c *gin.Context) {
		middleware(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			c.Request = r
			c.Next()
		})).ServeHTTP(c.Writer, c.Request)
		c.Abort() // the handlers have run, or the middleware has rejected the request
	}
}

// endregion

// adaptedGinService has the middleware inside a default engine, which answers through its own writer. Its handlers pass
// on what contextOf returns.
func adaptedGinService(contextOf func(*gin.Context) context.Context) service {
	return func(app *daybook.App, api *commandhttp.API) http.Handler {
		engine := gin.New()
		engine.Use(adapt(api.Middleware(commandhttp.Routes{SQLReads: commandhttp.NoSQL})))
		engine.POST("/orders", ginHandler(api, func(c *gin.Context) (any, error) {
			var place Place
			if err := c.ShouldBindJSON(&place); err != nil {
				return nil, err
			}
			reply, err := app.Send(contextOf(c), "", place)
			return reply.Result, err
		}))
		addGinRoutes(engine, app, api, contextOf)
		return engine
	}
}

func requestContext(c *gin.Context) context.Context { return c.Request.Context() }

func addGinRoutes(engine *gin.Engine, app *daybook.App, api *commandhttp.API, contextOf func(*gin.Context) context.Context) {
	engine.POST("/orders/:id/payment", ginHandler(api, func(c *gin.Context) (any, error) {
		_, err := app.Send(contextOf(c), c.Param("id"), Pay{})
		return nil, err
	}))
	engine.GET("/orders/:id", ginHandler(api, func(c *gin.Context) (any, error) {
		return Orders.Get(contextOf(c), app.Pool(), c.Param("id"))
	}))
	engine.POST("/queued", ginHandler(api, func(c *gin.Context) (any, error) {
		_, err := app.Enqueue(contextOf(c), "", Place{Cents: 1})
		return nil, err
	}))
	engine.POST("/transaction/:end", ginHandler(api, func(c *gin.Context) (receipt any, err error) {
		err = pgx.BeginFunc(c, app.Pool(), func(tx pgx.Tx) error {
			reply, err := app.WithTx(tx).Send(contextOf(c), "", Place{Cents: 1})
			if receipt = reply.Result; err == nil && c.Param("end") == "rollback" {
				return errors.New("the handler rolls back")
			}
			return err
		})
		return receipt, err
	}))
}

func ginHandler(api *commandhttp.API, serve func(*gin.Context) (any, error)) gin.HandlerFunc {
	return func(c *gin.Context) {
		if body, err := serve(c); err != nil {
			api.WriteError(c.Writer, c.Request, err)
		} else {
			c.JSON(http.StatusOK, body)
		}
	}
}

func TestGinsContextDropsNoKeyOrToken(t *testing.T) {
	t.Parallel()
	failures := make(chan error, 1)
	site := startSite(t, daybook.Config{}, func(app *daybook.App, api *commandhttp.API) http.Handler {
		return adaptedGinService(func(c *gin.Context) context.Context {
			ctx, cancel := context.WithTimeout(c, time.Minute)
			t.Cleanup(cancel)
			_, err := app.Send(ctx, "", Place{Cents: 1})
			failures <- err
			return c
		})(app, api)
	})
	c, ada := restClient{url: serve(t, site.handler)}, headers{user: "ada", key: "k"}
	for _, request := range []string{"POST /orders", "POST /queued", "POST /transaction/commit", "GET /orders/1"} {
		method, path, _ := strings.Cut(request, " ")
		wantProblem(t, c.call(t, ada, method, path, `{"cents": 1}`), 500, "fault")
		if err := <-failures; err == nil || !strings.Contains(err.Error(), "c.Request.Context()") {
			t.Errorf("a context that derives from Gin's got %v, want the line to write", err)
		}
	}
	check(t, site.app.WaitIdle(t.Context()))
	if stored := site.events(t); stored != 0 {
		t.Errorf("%d events were stored without their key", stored)
	}
}

func TestGinSendsTheTokenOfATransactionOnlyIfItCommits(t *testing.T) {
	t.Parallel()
	for name, service := range map[string]service{"around the engine": ginService, "adapted": adaptedGinService(requestContext)} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			site := startSite(t, daybook.Config{}, service)
			c, ada := restClient{url: serve(t, site.handler)}, headers{user: "ada", key: "k", prefer: patient}
			if a := wantProblem(t, c.call(t, ada, "POST", "/transaction/rollback", ""), 500, "fault"); a.token() != "" {
				t.Errorf("got %+v, want no token", a)
			}
			first := written(t, c.call(t, ada, "POST", "/transaction/commit", ""), false)
			again := written(t, c.call(t, ada, "POST", "/transaction/commit", ""), true)
			if stored := site.events(t); again.id != first.id || stored != 1 {
				t.Errorf("got the IDs %q and %q, and %d events", first.id, again.id, stored)
			}
			wantOrder(t, c.get(t, ada.withToken(first.token()), first.id), Order{Cents: 1})
		})
	}
}
