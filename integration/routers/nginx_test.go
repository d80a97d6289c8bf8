//go:build unix

package routers

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/integration/brokertest"
)

// nginxConfig leaves the limits of headers at their defaults.
const nginxConfig = `
daemon off;
master_process off;
pid nginx.pid;
events {}
http {
  access_log off;
  client_body_temp_path body;
  proxy_temp_path proxy;
  fastcgi_temp_path fastcgi;
  uwsgi_temp_path uwsgi;
  scgi_temp_path scgi;
  gzip on;
  gzip_types application/json application/problem+json;
  gzip_min_length 1;
  server {
    listen %s;
    location / { proxy_pass %s; }
  }
}`

// behindNginx returns the URL of a compressing proxy for the server at upstream.
func behindNginx(t *testing.T, upstream string) string {
	program := brokertest.Installed(t, "nginx", "on Debian, apt-get install nginx", "/usr/sbin")
	dir, address := t.TempDir(), brokertest.FreeAddress(t)
	config := filepath.Join(dir, "nginx.conf")
	check(t, os.WriteFile(config, fmt.Appendf(nil, nginxConfig, address, upstream), 0o600))
	brokertest.ServeCommand(t, dir, address, func() *exec.Cmd { return exec.Command(program, "-p", dir, "-c", config, "-e", "stderr") },
		func(ctx context.Context, address string) error {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
			if err != nil {
				return err
			}
			return conn.Close()
		})
	return "http://" + address
}

// versionedService lets a page pay an order only at the version that it has read.
func versionedService(app *daybook.App, api *commandhttp.API) http.Handler {
	commandhttp.Command(api, "PUT /orders/{id}/payment", commandhttp.Endpoint[Pay]{
		To: func(r *http.Request, _ Pay) string { return r.PathValue("id") }, NoBody: true, IfMatch: commandhttp.Required,
	})
	commandhttp.Query(api, "GET /versions/{id}", commandhttp.Read[eventstore.Version]{
		SQLReads: commandhttp.NoSQL,
		Load: func(ctx context.Context, r *http.Request) (last eventstore.Version, _ error) {
			for e, err := range app.Store().ReadStream(ctx, OrderType.Stream(r.PathValue("id")), eventstore.Range{}) {
				if err != nil {
					return 0, err
				}
				last = e.Version
			}
			return last, nil
		},
		Version: func(v eventstore.Version) eventstore.Version { return v },
	})
	return endpointService(app, api)
}

func TestPageBehindACompressingProxy(t *testing.T) {
	t.Parallel()
	tab := startBrowser(t)
	page := serve(t, http.FileServer(http.Dir("testdata")))
	site := startSite(t, daybook.Config{}, versionedService)
	url := behindNginx(t, serve(t, allowOrigin(page, site.handler)))
	ctx, cancel := context.WithTimeout(tab, browserTimeout)
	defer cancel()
	_, err := chromedp.Run(ctx, chromedp.NavigateResponse(page))
	check(t, err)

	// The first orders make the token long, and each parallel one then adds such a token to the header.
	for _, c := range []struct{ orders, atATime int }{{150, 1}, {8, 8}, {60, 60}, {1, 1}} {
		script := fmt.Sprintf("shop(%q, %d, %d)", url, c.orders, c.atATime)
		got, err := chromedp.Run(ctx, chromedp.Evaluate[tally](script, chromedp.EvalAwaitPromise))
		check(t, err)
		if want := (tally{IDs: c.orders, Replayed: c.orders, Read: c.orders}); got != want {
			t.Errorf("%+v: got %+v, want %+v", c, got, want)
		}
	}
	got, err := chromedp.Run(ctx, chromedp.Evaluate[string](fmt.Sprintf("payTwice(%q)", url), chromedp.EvalAwaitPromise))
	check(t, err)
	if want := `W/"v1" 204 412`; got != want {
		t.Errorf("two payments with the tag that the page has read: got %s, want %s", got, want)
	}
}
