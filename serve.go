package daybook

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"syscall"
	"time"
)

const (
	// terminationDrain covers the time that Kubernetes and its proxies take to stop routing to a terminating pod.
	terminationDrain = 5 * time.Second
	// shortDrain is for Ctrl-C and a plain cancellation, where a person or a test is waiting.
	shortDrain = time.Second
	// requestDrainTime is how long Serve lets requests finish after the drain period.
	requestDrainTime = 10 * time.Second
)

// drainCause is the cancellation cause of the tasks' context. It passes the drain period to Serve.
type drainCause struct{ period time.Duration }

func (drainCause) Error() string { return context.Canceled.Error() }
func (drainCause) Unwrap() error { return context.Canceled }

// stopCause returns the cause with which Run cancels its tasks. ctx is the context of Run's caller. If ctx has not
// ended, a failure or Close is stopping the App, and there is no drain period.
func (c *Config) stopCause(ctx context.Context) error {
	switch {
	case ctx.Err() == nil:
		return nil
	case c.DrainPeriod != 0:
		return drainCause{c.DrainPeriod}
	case strings.HasPrefix(context.Cause(ctx).Error(), syscall.SIGTERM.String()): // signal.NotifyContext exports no type
		return drainCause{terminationDrain}
	}
	return drainCause{shortDrain}
}

// Serve returns a task that runs server on its Addr, with TLS if it has a TLSConfig. It wraps server.Handler.
//
// When the context of [App.Run] ends, a drain period begins: readiness answers 503, the workers still run, and requests
// are still served, each with "Connection: close". Load balancers use this time to move their traffic; see
// [Config].DrainPeriod. Then the listener closes, and requests in flight have ten seconds to finish. There is no drain
// period after a failure or [App.Close].
func Serve(server *http.Server) Task {
	return func(ctx context.Context) error {
		server.Handler = closeAfter(ctx, server.Handler)
		served := make(chan error, 1)
		go func() {
			if server.TLSConfig != nil {
				served <- server.ListenAndServeTLS("", "")
			} else {
				served <- server.ListenAndServe()
			}
		}()
		for stopping, drained := ctx.Done(), (<-chan time.Time)(nil); ; {
			select {
			case err := <-served:
				if errors.Is(err, http.ErrServerClosed) {
					return nil
				}
				return fmt.Errorf("daybook: serve %q: %w", server.Addr, err)
			case <-stopping:
				cause, _ := errors.AsType[drainCause](context.Cause(ctx))
				stopping, drained = nil, time.After(cause.period)
			case <-drained:
				err := shutDown(context.WithoutCancel(ctx), server)
				<-served
				return err
			}
		}
	}
}

// closeAfter makes clients reconnect after each response once ctx has ended. Closing idle connections instead would race
// with the requests that clients are sending on them.
func closeAfter(ctx context.Context, next http.Handler) http.Handler {
	if next == nil {
		next = http.DefaultServeMux
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if ctx.Err() != nil && r.Header.Get("Upgrade") == "" {
			w.Header().Set("Connection", "close")
		}
		next.ServeHTTP(w, r)
	})
}

func shutDown(ctx context.Context, server *http.Server) error {
	ctx, cancel := context.WithTimeout(ctx, requestDrainTime)
	defer cancel()
	if server.Shutdown(ctx) != nil {
		return server.Close()
	}
	return nil
}
