package commandhttp

import (
	"bufio"
	"net"
	"net/http"
)

// maxHeld is the size of the longest body that waits for the end of a transaction.
const maxHeld = 64 << 10

// exchangeWriter tells an exchange when its response begins. It has the optional methods that routers and libraries look
// for by type, because they would otherwise stop streaming.
//
// A handler may answer before it commits or rolls back, as it does with a deferred call. The writer then holds the
// response until the handler returns, so that its token is true.
type exchangeWriter struct {
	http.ResponseWriter
	exchange *exchange
	held     int // the status of a response that is held, or 0
	body     []byte
}

func (w *exchangeWriter) Header() http.Header {
	w.exchange.mu.Lock()
	defer w.exchange.mu.Unlock()
	w.exchange.usesWriter = true
	return w.ResponseWriter.Header()
}

// WriteHeader begins the response, unless the status is informational.
func (w *exchangeWriter) WriteHeader(status int) {
	switch {
	case w.held != 0:
	case status < http.StatusOK && status != http.StatusSwitchingProtocols:
		w.ResponseWriter.WriteHeader(status)
	case status >= http.StatusOK && w.exchange.awaitsCommit():
		w.held = status
	default:
		w.exchange.respond(status)
		w.ResponseWriter.WriteHeader(status)
	}
}

func (w *exchangeWriter) Write(b []byte) (int, error) {
	if w.held == 0 && w.exchange.awaitsCommit() {
		w.held = http.StatusOK
	}
	if w.held != 0 && len(w.body)+len(b) <= maxHeld {
		w.body = append(w.body, b...)
		return len(b), nil
	}
	w.begin(http.StatusOK)
	return w.ResponseWriter.Write(b)
}

// begin writes the response that is held. Without one, it sets the headers for a response with the given status.
func (w *exchangeWriter) begin(status int) {
	if w.held == 0 {
		w.exchange.respond(status)
		return
	}
	w.exchange.respond(w.held)
	w.ResponseWriter.WriteHeader(w.held)
	if len(w.body) > 0 {
		_, _ = w.ResponseWriter.Write(w.body) // an error means that the client disconnected
	}
	w.held = 0
	w.body = nil
}

// end is called when the handler has returned or failed. The response to a failure, such as that of the router's
// recovery, then has the token.
func (w *exchangeWriter) end(failed bool) {
	if failed {
		w.held = 0
		w.begin(http.StatusInternalServerError)
	} else {
		w.begin(http.StatusOK)
	}
	w.exchange.reads.end()
}

// Flush implements [http.Flusher], which cannot report an error.
func (w *exchangeWriter) Flush() { _ = w.FlushError() }

// FlushError is the method that [http.ResponseController.Flush] prefers.
func (w *exchangeWriter) FlushError() error {
	w.begin(http.StatusOK)
	return http.NewResponseController(w.ResponseWriter).Flush()
}

// Hijack implements [http.Hijacker].
func (w *exchangeWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, buffers, err := http.NewResponseController(w.ResponseWriter).Hijack()
	if err == nil {
		w.exchange.respond(http.StatusSwitchingProtocols)
	}
	return conn, buffers, err
}

// Unwrap gives [http.ResponseController] access to the underlying writer.
func (w *exchangeWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
