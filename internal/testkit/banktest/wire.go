package banktest

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Fate is what a [Wire] does with an append.
type Fate int

// The fates.
const (
	Deliver    Fate = iota
	CutRequest      // the server receives nothing
	CutReply        // the server finishes the transaction, and the client does not learn its result
)

// Wire intercepts the appends of a bank on their way to PostgreSQL. The zero value delivers them.
type Wire struct {
	fate atomic.Pointer[func() Fate]
}

// Intercept calls fate before each later append is sent. fate may block, and must be safe for concurrent use.
func (w *Wire) Intercept(fate func() Fate) { w.fate.Store(&fate) }

// Attach routes a pool's connections through the wire.
func (w *Wire) Attach(cfg *pgxpool.Config) {
	cfg.ConnConfig.AfterNetConnect = func(_ context.Context, _ *pgconn.Config, conn net.Conn) (net.Conn, error) { // above TLS
		return &wireConn{Conn: conn, wire: w}, nil
	}
}

type wireConn struct {
	net.Conn
	wire     *Wire
	cutReply atomic.Bool
}

func (c *wireConn) Write(p []byte) (int, error) {
	if fate := c.wire.fate.Load(); fate != nil && bytes.Contains(p, []byte(movedType)) {
		switch (*fate)() {
		case Deliver:
		case CutRequest:
			return 0, c.cut()
		case CutReply:
			c.cutReply.Store(true)
		}
	}
	return c.Conn.Write(p)
}

func (c *wireConn) Read(p []byte) (int, error) {
	const idle = "Z\x00\x00\x00\x05I" // ReadyForQuery outside a transaction
	n, err := c.Conn.Read(p)
	if c.cutReply.Load() && bytes.HasSuffix(p[:n], []byte(idle)) {
		return 0, c.cut()
	}
	return n, err
}

func (c *wireConn) cut() error { return errors.Join(io.ErrUnexpectedEOF, c.Close()) }
