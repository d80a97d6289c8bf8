package main

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestConsoleAddressNeedsAuthentication(t *testing.T) {
	for address, loopback := range map[string]bool{
		"127.0.0.1:8420": true, "localhost:0": true, "[::1]:80": true,
		":8420": false, "0.0.0.0:8420": false, "[::]:8420": false, "192.0.2.1:80": false, "localhost.example:80": false,
	} {
		if err := checkListen(address, false); (err == nil) != loopback {
			t.Errorf("%s without a password: got %v, want an error unless it is a loopback address", address, err)
		}
		livetest.Check(t, checkListen(address, true))
	}
	for _, address := range []string{"", "8420", "localhost", "localhost:70000", "http://localhost:8420"} {
		if err := checkListen(address, true); err == nil || !strings.Contains(err.Error(), "HOST:PORT") {
			t.Errorf("%q: got %v, want an error that mentions HOST:PORT", address, err)
		}
	}
}

func TestConsolePassword(t *testing.T) {
	const secret = "twelve bytes"
	path := filepath.Join(t.TempDir(), "password")
	for content, want := range map[string]string{
		secret: secret, "\uFEFF" + secret + " \r\n": secret, "\xfe\xff\x00" + strings.Join(strings.Split(secret, ""), "\x00"): secret,
		"": "", "short": "", "twelve\u00a0bytes": "", secret + "\nmore": "", "\xe9" + secret: "", strings.Repeat(secret, 500): "",
	} {
		livetest.Check(t, os.WriteFile(path, []byte(content), 0o600))
		for file, variable := range map[string]string{"": content, path: "the file takes precedence"} {
			got, err := consolePassword(file, func(string) (string, bool) { return variable, true })
			if got != want || (err != nil) != (want == "") || err != nil && strings.Contains(err.Error(), secret) {
				t.Errorf("%.20q: got %q, error %v", content, got, err)
			}
		}
	}
}

func TestConsoleAccess(t *testing.T) {
	for _, c := range []struct {
		flags    consoleFlags
		password string
		want     console.User
	}{
		{consoleFlags{}, "right", console.User{Name: "admin", Role: console.Operator, Payloads: true}},
		{consoleFlags{}, "other", console.User{}},
		{consoleFlags{}, "", console.User{Name: whoami(), Role: console.Operator, Payloads: true}},
		{consoleFlags{user: "ada", readOnly: true, hidePayloads: true}, "", console.User{Name: "ada", Role: console.Viewer}},
	} {
		authorize, folder, _ := c.flags.access(c.password)
		r := &http.Request{RequestURI: folder, Host: "localhost", RemoteAddr: "127.0.0.1:1", Header: http.Header{}}
		r.SetBasicAuth("admin", "right")
		if _, again, _ := c.flags.access(c.password); c.password == "" && again == folder {
			t.Errorf("two starts have the same address %s", folder)
		}
		if got, _ := authorize(httptest.NewRecorder(), r); got != c.want {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}

func TestConsoleServesUntilInterrupted(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	var out livetest.LogBuffer
	cmd := rootCommand(&settings{out: &out, errOut: &out})
	cmd.SetArgs([]string{"console", "--listen", "127.0.0.1:0", "--database", pgtest.URL(pool)})
	stop := livetest.Start(t, func(ctx context.Context) error { return cmd.ExecuteContext(ctx) })
	address := regexp.MustCompile(`http://\S+/`)
	livetest.Eventually(t, "the URL is printed", func() bool { return address.MatchString(out.String()) }, out.String)

	printed := address.FindString(out.String())
	for _, c := range []struct{ url, host, want string }{
		{printed, "", "Nothing needs attention"},
		{printed, "other.example", "Access denied"},
		{regexp.MustCompile(`http://[^/]+/`).FindString(printed), "", "Access denied"},
	} {
		req, err := http.NewRequestWithContext(t.Context(), "GET", c.url, nil)
		livetest.Check(t, err)
		req.Host, req.Close = c.host, true
		res, err := http.DefaultClient.Do(req)
		livetest.Check(t, err)
		body, err := io.ReadAll(res.Body)
		res.Body.Close()
		if err != nil || !strings.Contains(string(body), c.want) {
			t.Errorf("%s with Host %q: the page lacks %q (error %v):\n%s", c.url, c.host, c.want, err, body)
		}
	}
	stop()
	livetest.Until(t, pool, "the connections close",
		"SELECT count(*) = 0 FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'daybook-console'")
}
