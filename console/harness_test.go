package console_test

import (
	"html"
	"io"
	"log/slog"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"go.uber.org/goleak"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestMain(m *testing.M) {
	livetest.RunChild(runMirroredView)
	goleak.VerifyTestMain(m)
}

var (
	operator = console.User{Name: "ada", Role: console.Operator, Payloads: true}
	viewer   = console.User{Name: "vic", Role: console.Viewer}
)

// emptyApp returns an App on a migrated store. It has nothing registered and does not run.
func emptyApp(t *testing.T) (*daybook.App, *pgxpool.Pool) {
	pool := pgtest.New(t)
	return appOn(t, pool), pool
}

func appOn(t *testing.T, pool *pgxpool.Pool) *daybook.App {
	app := daybook.New(pool, daybook.Config{Logger: slog.New(slog.NewTextHandler(t.Output(), nil))})
	t.Cleanup(app.Close)
	return app
}

func newConsole(t *testing.T, app *daybook.App, authorize console.Authorizer) *console.Console {
	t.Helper()
	ui, err := console.New(app, console.Config{Authorize: authorize})
	livetest.Check(t, err)
	t.Cleanup(ui.Close)
	return ui
}

// admit lets every request in as user.
func admit(user console.User) console.Authorizer {
	return func(http.ResponseWriter, *http.Request) (console.User, error) { return user, nil }
}

// browser is an HTTP client that keeps cookies and follows redirects.
type browser struct {
	t      *testing.T
	client *http.Client
	base   string
	header http.Header // sent with every request
}

// visit mounts the console of app under a prefix and opens it as user.
func visit(t *testing.T, app *daybook.App, user console.User) *browser {
	mux := http.NewServeMux()
	mux.Handle("/ops/", newConsole(t, app, admit(user)))
	return serve(t, mux, "/ops/")
}

func serve(t *testing.T, handler http.Handler, prefix string) *browser {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	jar, err := cookiejar.New(nil)
	livetest.Check(t, err)
	server.Client().Jar = jar
	return &browser{t: t, client: server.Client(), base: server.URL + prefix, header: http.Header{}}
}

func (b *browser) get(address string) response {
	b.t.Helper()
	return b.send(http.MethodGet, address, nil)
}

// act opens the confirmation page of an action and submits it. It returns that page instead if it is an error.
func (b *browser) act(address, reason string) response {
	b.t.Helper()
	confirmation := b.get(address)
	if confirmation.status != http.StatusOK {
		return confirmation
	}
	return b.send(http.MethodPost, address, confirmation.form(reason))
}

var (
	inlineCode  = regexp.MustCompile(`<style|<script>|<[^>]*\s(style|on[a-z]+)="|ZgotmplZ|%![a-z]\(`)
	hiddenField = regexp.MustCompile(`type="hidden" name="(\w+)" value="(\w*)"`)
	htmlTag     = regexp.MustCompile(`<[^>]*>`)
)

func (b *browser) send(method, address string, form url.Values) response {
	b.t.Helper()
	req, err := http.NewRequestWithContext(b.t.Context(), method, b.base+address, strings.NewReader(form.Encode()))
	livetest.Check(b.t, err)
	req.Header = b.header.Clone()
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	res, err := b.client.Do(req)
	livetest.Check(b.t, err)
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	livetest.Check(b.t, err)
	if found := inlineCode.Find(body); found != nil {
		b.t.Errorf("%s contains inline code or a formatting error: %s", address, found)
	}
	return response{b.t, res.Request.URL, res.StatusCode, res.Header, string(body)}
}

type response struct {
	t      *testing.T
	url    *url.URL // after redirects
	status int
	header http.Header
	body   string
}

// form fills in a confirmation page.
func (r response) form(reason string) url.Values {
	form := url.Values{"reason": {reason}}
	for _, field := range hiddenField.FindAllStringSubmatch(r.body, -1) {
		form.Set(field[1], field[2])
	}
	return form
}

// text returns the visible words, separated by single spaces.
func (r response) text() string {
	return strings.Join(strings.Fields(html.UnescapeString(htmlTag.ReplaceAllString(r.body, " "))), " ")
}

// has looks for part in the HTML and in the visible text.
func (r response) has(part string) bool {
	return strings.Contains(r.body, part) || strings.Contains(html.UnescapeString(r.body), part) || strings.Contains(r.text(), part)
}

func (r response) want(status int, parts ...string) response {
	r.t.Helper()
	if r.status != status {
		r.t.Fatalf("%s: status %d, want %d:\n%s", r.url, r.status, status, r.text())
	}
	for _, part := range parts {
		if !r.has(part) {
			r.t.Errorf("%s lacks %q:\n%s", r.url, part, r.text())
		}
	}
	return r
}

// lacks checks the HTML as it was sent, so it can also show that markup was escaped.
func (r response) lacks(parts ...string) response {
	r.t.Helper()
	for _, part := range parts {
		if strings.Contains(r.body, part) {
			r.t.Errorf("%s contains %q:\n%s", r.url, part, r.text())
		}
	}
	return r
}
