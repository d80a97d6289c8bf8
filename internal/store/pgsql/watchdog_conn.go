package pgsql

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/outage"
)

const (
	watchedKey = "daybook.watched"
	// writeChunk divides a large request, so that its progress is visible.
	writeChunk = 64 << 10
	// Socket buffers hide the progress of up to maxBuffered bytes. They are assumed to drain at slowUpload bytes per second.
	maxBuffered = 4 << 20
	slowUpload  = 256 << 10
)

var errSilent = outage.Mark(errors.New("the connection has gone silent: the server is not working on its statement"))

// watchedConn records for a [Watchdog] whether a connection waits for the server. Reads and writes may overlap.
type watchedConn struct {
	r                 io.Reader
	w                 io.Writer
	dog               *Watchdog
	conn              *pgconn.PgConn
	config            *pgxpool.Config // for a probe
	user              string          // a probe logs in as another one after credentials were rotated
	dialed, connected time.Time       // the session began in between

	transfers        atomic.Uint64 // counts reads and writes
	requested        atomic.Int64  // when the latest request began, since dialed
	unanswered       atomic.Int64  // bytes written since the last read
	reading, writing atomic.Bool   // stay set after a failure, because pgx then waits for the server to close
	copying          atomic.Bool   // the server waits for the rows of COPY FROM, which may come slowly
	listening        atomic.Bool
	silent           atomic.Bool
	reset            atomic.Pointer[func()] // replaces the connections of the pool

	// The mutex of the watchdog guards the rest.
	wait       wait
	distrusted bool // it was open when another connection went silent
}

// wait is a period in which a connection has transferred nothing.
type wait struct {
	transfers      uint64
	since, probeAt time.Time
	firstProbe     time.Time // when the first probe was answered
	doubted        bool      // the last probe found no work
}

// watchedOf returns nil if no watchdog watches conn.
func watchedOf(conn *pgconn.PgConn) *watchedConn {
	c, _ := conn.CustomData()[watchedKey].(*watchedConn)
	return c
}

// UsedSince returns a function that reports whether conn may have sent anything since this call.
func UsedSince(conn *pgconn.PgConn) func() bool {
	c := watchedOf(conn)
	if c == nil {
		return func() bool { return true }
	}
	before := c.transfers.Load()
	return func() bool { return c.transfers.Load() != before }
}

// WaitForNotification waits for a notification on conn, which must have a [Watchdog]. After a lease without one, it
// returns [context.DeadlineExceeded]. The caller must then ping, so that the watchdog can tell whether conn is silent.
func WaitForNotification(ctx context.Context, conn *pgconn.PgConn) error {
	c := watchedOf(conn)
	ctx, cancel := context.WithTimeout(ctx, ticksPerLease*c.dog.interval())
	defer cancel()
	c.listening.Store(true)
	defer c.listening.Store(false)
	defer c.reading.Store(false)
	return conn.WaitForNotification(ctx)
}

// resetWhenSilent makes the watchdog of conn call reset if any of its connections goes silent while conn is open.
func resetWhenSilent(conn *pgconn.PgConn, reset func()) {
	if c := watchedOf(conn); c != nil {
		c.reset.Store(&reset)
	}
}

func (c *watchedConn) isOpen() bool {
	select {
	case <-c.conn.CleanupDone():
		return false
	default:
		return true
	}
}

// hasEnded reports whether c is closed and has left no session that may hold locks.
func (c *watchedConn) hasEnded() bool {
	return !c.isOpen() && !c.distrusted && !c.isWaiting() && c.conn.TxStatus() == 'I'
}

func (c *watchedConn) isWaiting() bool {
	return c.writing.Load() || c.reading.Load() && !c.copying.Load() && !c.listening.Load()
}

// uploadTime is how long the request may still be on its way to the server.
func (c *watchedConn) uploadTime() time.Duration {
	return time.Duration(min(c.unanswered.Load(), maxBuffered)/slowUpload) * time.Second
}

func (c *watchedConn) Read(p []byte) (int, error) {
	c.reading.Store(true)
	n, err := c.r.Read(p)
	if err != nil {
		return n, c.explain(err)
	}
	c.transfers.Add(1)
	c.unanswered.Store(0)
	c.reading.Store(false)
	return n, nil
}

// Write is called with whole messages of the protocol.
func (c *watchedConn) Write(p []byte) (written int, _ error) {
	if !belongsToCopy(p) {
		c.requested.Store(int64(time.Since(c.dialed)))
	}
	c.copying.Store(continuesCopy(p))
	c.writing.Store(true)
	for chunk := range slices.Chunk(p, writeChunk) {
		n, err := c.w.Write(chunk)
		written += n
		if err != nil {
			return written, c.explain(err)
		}
		c.unanswered.Add(int64(n))
		if !isTerminate(p) {
			c.transfers.Add(1)
		}
	}
	c.writing.Store(false)
	return written, nil
}

// isTerminate reports whether the client says goodbye. That is no progress of the statement that it has given up.
func isTerminate(request []byte) bool { return request[0] == 'X' }

// belongsToCopy reports whether a message is CopyData, CopyDone or CopyFail. These begin no statement.
func belongsToCopy(message []byte) bool {
	return len(message) > 0 && (message[0] == 'd' || message[0] == 'c' || message[0] == 'f')
}

// continuesCopy reports whether a request begins COPY FROM STDIN or carries its rows.
func continuesCopy(request []byte) bool {
	const header = 5 // the type and length of a message
	if len(request) <= header {
		return false
	}
	if request[0] != 'Q' {
		return request[0] == 'd'
	}
	sql := bytes.TrimSpace(request[header:])
	return len(sql) > 4 && bytes.EqualFold(sql[:4], []byte("copy")) && bytes.Contains(bytes.ToLower(sql), []byte("stdin"))
}

func (c *watchedConn) explain(err error) error {
	if c.silent.Load() {
		return errSilent
	}
	return err
}

// cut ends the wait of c.
func (c *watchedConn) cut() {
	c.silent.Store(true)
	CloseSocket(c.conn)
}

// CloseSocket interrupts conn, which another goroutine may be using. It does not block.
func CloseSocket(conn *pgconn.PgConn) {
	socket := conn.Conn()
	if tls, ok := socket.(interface{ NetConn() net.Conn }); ok { // closing a TLS connection may block
		socket = tls.NetConn()
	}
	_ = socket.Close()
}
