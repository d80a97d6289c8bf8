package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/daybook-go/daybook"
)

func routes(ui http.Handler) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/ops/", ui)
	mux.Handle("GET /{$}", http.RedirectHandler("/ops/", http.StatusFound))
	metrics := promhttp.Handler()
	mux.HandleFunc("GET /metrics", func(w http.ResponseWriter, r *http.Request) {
		if host := (&url.URL{Host: r.Host}).Hostname(); host != "127.0.0.1" && host != "localhost" { // prevents DNS rebinding
			http.Error(w, "Open the demo at 127.0.0.1 or localhost.", http.StatusForbidden)
			return
		}
		metrics.ServeHTTP(w, r)
	})
	return mux
}

func listen(port uint) (net.Listener, error) {
	listener, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
	if _, unavailable := errors.AsType[*os.SyscallError](err); unavailable {
		fmt.Printf("Port %d is not available; using a free one.\n", port)
		return net.Listen("tcp", "127.0.0.1:0")
	}
	return listener, err
}

// serve replaces [daybook.Serve], because the port must be known before the App runs.
func serve(listener net.Listener, handler http.Handler) daybook.Task {
	return func(ctx context.Context) error {
		server := &http.Server{Handler: handler, ReadHeaderTimeout: 10 * time.Second}
		defer context.AfterFunc(ctx, func() { _ = server.Close() })()
		if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	}
}
