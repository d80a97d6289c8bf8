package console

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"path"
	"strings"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/app/instrument/appview"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/store/development"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

const (
	requestTimeout = 10 * time.Second
	// openTimeout allows for a slow database, because its latency is not known before the first connection.
	openTimeout = 40 * time.Second
	maxRequests = 64

	contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
		"form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
)

// Config configures a [Console].
type Config struct {
	// Authorize identifies the user of each request. It is required.
	Authorize Authorizer
	// TrustedOrigins lists other origins that may submit actions, such as "http://ops.example.com". It is needed only
	// behind a proxy that serves plain HTTP and replaces the Host header.
	TrustedOrigins []string
}

// Console is the [http.Handler] of the web console. It is safe for concurrent use.
type Console struct {
	app         appview.App
	authorize   Authorizer
	origins     *http.CrossOriginProtection
	logger      *slog.Logger
	site        *site
	db          *database
	submissions *lru.Cache[[sha256.Size]byte, func() (page, error)] // recent forms, so that a duplicate gets the result of the original
	trends      *trends
	monitor     overview.Monitor
	active      chan struct{} // one element for each request that uses the database or waits for it

	shards map[string]*Console // set by ForShards, whose console has no App or database of its own
	locate func(ctx context.Context, tenant string) (*daybook.App, error)
	nested bool // the console is one of those shards

	lifetime context.Context // ends with Close
	stop     context.CancelFunc
}

// New returns the console of app. It connects on the first request, so it can be created during registration. It works
// in a process of any role, whether or not the App is running.
func New(app *daybook.App, cfg Config) (*Console, error) {
	if app == nil {
		return nil, errors.New("console: app is nil: pass the result of daybook.New")
	}
	if cfg.Authorize == nil {
		return nil, errors.New("console: Config.Authorize is required: use console.BasicAuth, or a function that checks your application's session")
	}
	view := appview.Of(app)
	if view.Pool == nil {
		return nil, errors.New("console: the App's pool is nil: pass a pool to daybook.New")
	}
	if err := pgsql.CheckSchema(view.Schema); err != nil {
		return nil, fmt.Errorf("console: %w", err)
	}
	origins := http.NewCrossOriginProtection()
	for _, origin := range cfg.TrustedOrigins {
		if err := origins.AddTrustedOrigin(strings.TrimSuffix(origin, "/")); err != nil {
			return nil, fmt.Errorf("console: Config.TrustedOrigins: %w: write scheme://host[:port]", err)
		}
	}
	c := &Console{
		app: view, authorize: cfg.Authorize, origins: origins, logger: view.Logger, site: loadSite(),
		db: newDatabase(view, app.Shard()), trends: newTrends(), active: make(chan struct{}, maxRequests),
	}
	c.submissions, _ = lru.New[[sha256.Size]byte, func() (page, error)](maxSubmissions) // fails only for a size below 1
	c.lifetime, c.stop = context.WithCancel(context.Background())
	return c, nil
}

// Close cancels running requests and closes the console's connections. Later requests get status 503. The App stays open.
func (c *Console) Close() {
	c.stop()
	for _, shard := range c.shards {
		shard.Close()
	}
	if c.db != nil {
		c.db.close()
	}
}

// ServeHTTP serves the page named by the last segment of the path.
func (c *Console) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	dir, name := path.Split(req.URL.Path)
	if shard, ok := strings.CutPrefix(path.Base(dir), shardMark); ok && c.shards[shard] != nil {
		c = c.shards[shard]
	}
	if asset, ok := c.site.assets[name]; ok { // assets need no authorization, because the access-denied page uses them
		asset.serve(w, req.URL.Query().Get("v") == c.site.version)
		return
	}
	if target, ok := addSlash(req, name); ok {
		redirect(w, target)
		return
	}
	user, err := c.identify(w, req)
	if errors.Is(err, errResponded) {
		return
	}
	r := &request{console: c, http: req, name: name, query: req.URL.Query(), user: user, schema: c.app.Schema}
	var p page
	if err == nil {
		p, err = c.dispatch(w, r)
	}
	if err != nil {
		p = c.errorPage(r, err)
	}
	c.render(w, r, p)
}

// addSlash detects a request for the mount point without its final slash, where relative links would not resolve.
func addSlash(req *http.Request, name string) (target string, ok bool) {
	original, err := url.ParseRequestURI(req.RequestURI)
	if err != nil || strings.HasSuffix(original.Path, "/") {
		return "", false
	}
	return "./" + path.Base(original.EscapedPath()) + "/", name == "" || strings.HasSuffix(req.Pattern, "/"+name)
}

// redirect redirects to a relative target. [http.Redirect] would resolve it against a path that may have lost its
// prefix.
func redirect(w http.ResponseWriter, target string) {
	w.Header().Set("Location", target)
	w.WriteHeader(http.StatusSeeOther)
}

func (c *Console) dispatch(w http.ResponseWriter, r *request) (page, error) {
	route, ok := routes[r.name]
	if !ok {
		return page{}, notFound("The console has no page at this address.")
	}
	if err := checkQuery(r.http.URL.RawQuery); err != nil {
		return page{}, err
	}
	reads := r.http.Method == http.MethodGet || r.http.Method == http.MethodHead
	switch {
	case c.shards != nil && reads:
		return c.dispatchShards(r.http.Context(), r)
	case route.action == nil && reads:
		return c.run(r.http.Context(), r, route.page)
	case route.action == nil, c.shards != nil:
		w.Header().Set("Allow", "GET, HEAD")
	case r.user.Role != Operator:
		return page{}, forbidden("Actions need the operator role. You are signed in as a viewer.")
	case reads:
		return c.run(r.http.Context(), r, route.action.confirm)
	case r.http.Method == http.MethodPost:
		return c.submit(w, r, route.action)
	default:
		w.Header().Set("Allow", "GET, HEAD, POST")
	}
	return page{}, &failure{status: http.StatusMethodNotAllowed, Title: "Method not allowed", Text: "Use the console's links and forms."}
}

// run calls handle with the database, within the limits on time and concurrency.
func (c *Console) run(ctx context.Context, r *request, handle pageFunc) (_ page, err error) {
	select {
	case c.active <- struct{}{}:
		defer func() { <-c.active }()
	default:
		return page{}, unavailable("The console is busy", "Too many requests are waiting for the database. Try again in a few seconds.", nil)
	}
	ctx, cancel := context.WithCancel(daybook.WithTenant(ctx, "")) // a tenant from the application's middleware would change the meaning of keys
	defer cancel()
	defer context.AfterFunc(c.lifetime, cancel)()
	opening, opened := context.WithTimeout(ctx, openTimeout)
	defer opened()
	r.pool, err = c.db.open(opening, &c.monitor)
	if heldUp := errors.Is(err, errHeldUp); heldUp && r.name != "" { // the Overview only reads, and shows the cause
		return page{}, unavailable("The database is held up", "A table is locked, commits wait for a standby, or the server is slow. See the Overview for the cause.", nil)
	} else if err != nil && !heldUp {
		return page{}, err
	}
	ctx, done := context.WithTimeout(ctx, c.timeout())
	defer done()
	r.development, _ = development.IsMarked(ctx, r.pool) // the page reports a database that fails
	return handle(ctx, r)
}

// timeout limits a request. Each extension covers 20 round trips. The overview takes about 80 on a new connection.
func (c *Console) timeout() time.Duration { return requestTimeout + 5*c.db.latency.Extend(0) }
