package console_test

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/console"
)

func TestNewRejectsInvalidConfig(t *testing.T) {
	t.Parallel()
	app, pool := emptyApp(t)
	valid := console.Config{Authorize: admit(viewer)}
	for want, c := range map[string]struct {
		app *daybook.App
		cfg console.Config
	}{
		"app is nil":                   {nil, valid},
		"pool is nil":                  {daybook.New(nil, daybook.Config{}), valid},
		"not a usable schema":          {daybook.New(pool, daybook.Config{Schema: "pg_x"}), valid},
		"Config.Authorize is required": {app, console.Config{}},
		"Config.TrustedOrigins":        {app, console.Config{Authorize: valid.Authorize, TrustedOrigins: []string{"ops.example"}}},
	} {
		if _, err := console.New(c.app, c.cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want %q", err, want)
		}
	}
}

func TestEveryRouteNeedsAuthorization(t *testing.T) {
	t.Parallel()
	app, pool := emptyApp(t)
	for _, result := range []struct {
		user console.User
		err  error
	}{{}, {user: console.User{Name: "ada", Role: "admin"}}, {user: console.User{Role: console.Operator}}, {operator, errors.New("secret token")}} {
		b := serve(t, newConsole(t, app, func(http.ResponseWriter, *http.Request) (console.User, error) { return result.user, result.err }), "/")
		for name := range console.Routes() {
			for _, method := range []string{"GET", "POST"} {
				b.send(method, name, nil).want(403, "Access denied").lacks("secret", pool.Config().ConnConfig.Database)
			}
		}
	}
	b := visit(t, app, viewer)
	for name, isAction := range console.Routes() {
		if isAction {
			b.get(name).want(403, "operator role")
			b.send("POST", name, nil).want(403, "operator role")
		}
	}
}

func TestBasicAuth(t *testing.T) {
	t.Parallel()
	app, _ := emptyApp(t)
	b := serve(t, newConsole(t, app, console.BasicAuth(viewer, "pä:ss")), "/")
	if challenge := b.get("").want(401).header.Get("WWW-Authenticate"); !strings.HasPrefix(challenge, "Basic ") {
		t.Errorf("challenge %q, want Basic", challenge)
	}
	signIn := func(credentials string) response {
		b.header.Set("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(credentials)))
		return b.get("")
	}
	signIn("vic:").want(401)
	signIn("ada:pä:ss").want(401)
	signIn("vic:pä:ss").want(200)
	b = serve(t, newConsole(t, app, console.BasicAuth(viewer, "")), "/")
	signIn("vic:").want(403, "no password")
}

func TestLoginRedirectEndsTheRequest(t *testing.T) {
	t.Parallel()
	app, _ := emptyApp(t)
	w := httptest.NewRecorder()
	newConsole(t, app, func(w http.ResponseWriter, r *http.Request) (console.User, error) {
		http.Redirect(w, r, "/login", http.StatusFound)
		return operator, nil
	}).ServeHTTP(w, httptest.NewRequest("GET", "/", nil))
	if w.Code != http.StatusFound || strings.Contains(w.Body.String(), "Daybook") {
		t.Errorf("got status %d and body %s, want only the redirect", w.Code, w.Body)
	}
}

func TestLoopback(t *testing.T) {
	token := rand.Text()
	folder := "/ops/" + token + "/"
	for _, c := range []struct {
		address, host, peer, forwarded string
		admitted                       bool
	}{
		{folder, "127.0.0.1:8420", "127.0.0.1:5", "", true},
		{folder + "stream?id=a/b", "LocalHost", "[::1]:5", "", true},
		{folder + "@s1/workers", "[::1]:9000", "[::1]:5", "", true},
		{folder, "localhost.example:8420", "127.0.0.1:5", "", false},
		{folder, "", "127.0.0.1:5", "", false},
		{folder, "localhost", "192.0.2.1:5", "", false},
		{folder, "localhost", "127.0.0.1:5", "192.0.2.1", false},
		{"/ops/", "localhost", "127.0.0.1:5", "", false},
		{"/ops/" + token, "localhost", "127.0.0.1:5", "", false}, // its relative links would lose the token
		{"/ops/" + token[1:] + "/", "localhost", "127.0.0.1:5", "", false},
		{"/ops/" + rand.Text() + "/", "localhost", "127.0.0.1:5", "", false},
	} {
		r := &http.Request{RequestURI: c.address, Host: c.host, RemoteAddr: c.peer, Header: http.Header{"X-Forwarded-For": {c.forwarded}}}
		if _, err := console.Loopback(viewer, token)(nil, r); (err == nil) != c.admitted {
			t.Errorf("%+v: got error %v", c, err)
		}
	}
	for _, weak := range []string{"", "ops"} {
		r := &http.Request{RequestURI: "/ops/", Host: "localhost", RemoteAddr: "127.0.0.1:5"}
		if _, err := console.Loopback(viewer, weak)(nil, r); err == nil || !strings.Contains(err.Error(), "rand.Text") {
			t.Errorf("the token %q: got error %v, want a refusal with the remedy", weak, err)
		}
	}
}

func TestLocalConsoleNeedsItsToken(t *testing.T) {
	t.Parallel()
	app, pool := emptyApp(t)
	token := rand.Text()
	ui := console.Probe{Run: new(probeLog).run}.In(newConsole(t, app, console.Loopback(operator, token)))
	stranger := serve(t, ui, "/")
	for name := range console.Routes() {
		for _, method := range []string{"GET", "POST"} {
			stranger.send(method, name, nil).want(403, "lacks the console's token").lacks(token, pool.Config().ConnConfig.Database)
		}
	}
	for _, handler := range []http.Handler{ui, http.StripPrefix("/"+token, ui)} {
		owner := serve(t, handler, "/"+token+"/")
		owner.act("probe", "it keeps the token").want(200, "Probed: it keeps the token")
	}
}
