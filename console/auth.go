package console

import (
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"net/http"
	"net/netip"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/base/safetext"
)

// Role determines the pages and actions that a [User] may use. The zero value grants no access.
type Role string

const (
	// Viewer may read every page.
	Viewer Role = "viewer"
	// Operator may also run actions, such as retrying a saga or discarding a dead letter.
	Operator Role = "operator"
)

// User is the person who makes a request.
type User struct {
	// Name is recorded with each action. An operator must have one.
	Name string
	Role Role
	// Payloads permits seeing application data: payloads, custom metadata, aggregate and saga state, and command arguments.
	// It also permits seeing error texts and the keys of views, which come from that data. Every user sees type names,
	// and the IDs and keys of streams, sagas, commands and dead letters.
	Payloads bool
}

// Authorizer identifies the user of a request. An error or a zero [User] denies access with status 403, or 401 if the
// authorizer set the WWW-Authenticate header. The error's text is not shown.
//
// An authorizer can also write its own response, such as a redirect to a login page. That denies access too.
type Authorizer func(w http.ResponseWriter, r *http.Request) (User, error)

// BasicAuth admits one user with HTTP Basic authentication, by user.Name and password. With an empty password, it
// denies every request. Use it over HTTPS and with a long random password: it does not limit attempts.
func BasicAuth(user User, password string) Authorizer {
	want := sha256.Sum256([]byte(user.Name + ":" + password))
	return func(w http.ResponseWriter, r *http.Request) (User, error) {
		if password == "" {
			return User{}, forbidden("The console has no password. Pass one to console.BasicAuth.")
		}
		name, given, _ := r.BasicAuth()
		if got := sha256.Sum256([]byte(name + ":" + given)); subtle.ConstantTimeCompare(got[:], want[:]) != 1 {
			w.Header().Set("WWW-Authenticate", `Basic realm="Daybook console", charset="UTF-8"`)
			return User{}, errors.New("console: wrong user name or password")
		}
		return user, nil
	}
}

// minTokenBytes makes guessing impractical, which matters because attempts are not limited.
const minTokenBytes = 16

// Loopback admits the requests from this machine that have a secret token as user, for development. Create the token
// with [crypto/rand.Text], and print the console's address with the token as a folder, as in
// "http://127.0.0.1:8420/ops/TOKEN/". The console's links keep that folder. With a token of fewer than 16 bytes, Loopback
// denies every request.
//
// The Host header must be localhost or a loopback address. Never use Loopback behind a proxy: it can recognize only
// those that add a forwarding header.
func Loopback(user User, token string) Authorizer {
	// The token is not kept in a cookie, because a browser sends that to every port, and so to other users' servers.
	isToken := func(segment string) bool { return subtle.ConstantTimeCompare([]byte(segment), []byte(token)) == 1 }
	return func(_ http.ResponseWriter, r *http.Request) (User, error) {
		address, _, _ := strings.Cut(r.RequestURI, "?") // unlike URL.Path, it keeps a stripped prefix
		folders, _ := path.Split(address)
		proxied := r.Header.Get("Forwarded")+r.Header.Get("X-Forwarded-For")+r.Header.Get("X-Real-Ip") != ""
		switch {
		case len(token) < minTokenBytes:
			return User{}, forbidden("The console's token has fewer than 16 bytes. Pass the result of `rand.Text()` to console.Loopback.")
		case proxied || !isLoopback(r.RemoteAddr) || !isLoopback(r.Host):
			return User{}, forbidden("This console has no password, so it accepts only direct requests for localhost or 127.0.0.1.")
		case !slices.ContainsFunc(strings.Split(folders, "/"), isToken):
			return User{}, forbidden("The address lacks the console's token. Open the whole address that the console printed at its latest start, with the final slash.")
		}
		return user, nil
	}
}

func isLoopback(hostPort string) bool {
	host := (&url.URL{Host: hostPort}).Hostname()
	addr, err := netip.ParseAddr(host)
	return strings.EqualFold(host, "localhost") || err == nil && addr.IsLoopback()
}

var errResponded = errors.New("console: the authorizer wrote the response")

// identify runs the authorizer. It returns the zero User with every error.
func (c *Console) identify(w http.ResponseWriter, r *http.Request) (User, error) {
	watched := &watchedWriter{ResponseWriter: w}
	user, err := c.authorize(watched, r)
	_, explained := errors.AsType[*failure](err)
	denied := err != nil || user.Role != Viewer && user.Role != Operator
	user.Name = safetext.Printable(strings.Join(strings.Fields(user.Name), " "))
	switch {
	case watched.written:
		return User{}, errResponded
	case explained:
		return User{}, err
	case denied && w.Header().Get("WWW-Authenticate") != "":
		return User{}, &failure{status: http.StatusUnauthorized, Title: "Sign in required", Text: "Reload the page to enter your credentials."}
	case denied:
		return User{}, forbidden("The console needs the viewer or operator role. Sign in, or ask the application's owner for access.")
	case user.Role == Operator && user.Name == "":
		return User{}, forbidden("Config.Authorize returned an operator without User.Name. Set it: the name is recorded with each action.")
	}
	return user, nil
}

// watchedWriter notes whether a response was started.
type watchedWriter struct {
	http.ResponseWriter
	written bool
}

func (w *watchedWriter) WriteHeader(status int) {
	w.written = true
	w.ResponseWriter.WriteHeader(status)
}

func (w *watchedWriter) Write(b []byte) (int, error) {
	w.written = true
	return w.ResponseWriter.Write(b)
}
