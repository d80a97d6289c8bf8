package viewhttp

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
)

const (
	heartbeat      = 15 * time.Second // well below the idle timeout of common proxies, 60 s
	writeTimeout   = 10 * time.Second
	closeTimeout   = time.Second     // the time that remains for a write when the stream ends
	reconnectDelay = 2 * time.Second // the upper limit; jitter spreads the clients of a stopped process
)

// stream writes server-sent events. The response begins with the first event or heartbeat, so that an earlier failure
// can still get a status.
type stream struct {
	ctx          context.Context // ends with the stream
	cancel       context.CancelFunc
	w            http.ResponseWriter
	control      *http.ResponseController
	hasDeadlines bool
	resumed      bool   // the client has sent Last-Event-ID
	lastID       string // of the last event that the client has
	background   sync.WaitGroup

	mu    sync.Mutex // serializes the use of w
	begun bool
	err   error // the reason why w cannot stream
}

// openStream returns a stream that sends heartbeats until it is closed.
func openStream(ctx context.Context, w http.ResponseWriter, lastID string) *stream {
	s := &stream{w: w, control: http.NewResponseController(w), resumed: lastID != "", lastID: lastID}
	s.ctx, s.cancel = context.WithCancel(ctx)
	s.hasDeadlines = !errors.Is(s.control.SetWriteDeadline(time.Time{}), http.ErrNotSupported)
	s.background.Go(func() {
		for backoff.Sleep(s.ctx, heartbeat) {
			s.write(":\n\n")
		}
	})
	s.background.Add(1)
	context.AfterFunc(s.ctx, func() { // interrupt a stalled write
		defer s.background.Done()
		s.setDeadline(time.Now().Add(closeTimeout))
	})
	return s
}

func setStreamHeaders(h http.Header) {
	h.Set("Content-Type", "text/event-stream")
	h.Set("X-Accel-Buffering", "no") // for nginx
}

// send writes an event, unless it equals the client's last event. data must have no line break.
func (s *stream) send(name string, data []byte) {
	event := "event: " + name + "\ndata: " + string(data)
	sum := sha256.Sum256([]byte(event))
	id := fmt.Sprintf("%x", sum[:16])
	if id == s.lastID {
		s.write("") // begin the response
		return
	}
	s.lastID = id
	s.write(event + "\nid: " + id + "\n\n")
}

// write sends text to the client, and ends the stream if that fails.
func (s *stream) write(text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.setDeadline(time.Now().Add(writeTimeout))
	if s.ctx.Err() != nil { // checked after setting the deadline, which would otherwise undo the interruption
		return
	}
	err := s.begin()
	if err == nil {
		_, err = io.WriteString(s.w, text)
	}
	if err != nil || s.control.Flush() != nil {
		s.cancel()
	}
	s.setDeadline(time.Time{}) // HTTP/2 resets a stream at its deadline, even between writes
}

// begin starts the response, unless it has begun.
func (s *stream) begin() error {
	if s.begun {
		return nil
	}
	s.begun = true
	setStreamHeaders(s.w.Header())
	if err := s.control.Flush(); errors.Is(err, http.ErrNotSupported) {
		refuse(s.w, http.StatusInternalServerError)
		s.err = fmt.Errorf("viewhttp: the ResponseWriter %T cannot flush: give it an Unwrap method, or mount the handler outside that middleware", s.w)
		return s.err
	}
	_, err := fmt.Fprintf(s.w, "retry: %d\n\n", backoff.Jitter(reconnectDelay).Milliseconds())
	return err
}

// refuse responds with status and ends the stream. It returns false if the response has begun.
func (s *stream) refuse(status int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.begun {
		return false
	}
	s.begun = true
	refuse(s.w, status)
	s.cancel()
	return true
}

// close ends the stream. It returns an error if the ResponseWriter was unable to stream.
func (s *stream) close() error {
	s.cancel()
	s.background.Wait()
	s.setDeadline(time.Now().Add(closeTimeout))
	_ = s.begin() // a client reconnects after an empty stream, but not after a response of another type
	return s.err
}

func (s *stream) setDeadline(t time.Time) {
	_ = s.control.SetWriteDeadline(t) // unsupported, or the next write fails too
}
