package postgres_test

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// pidRewritingConn changes the process ID that the server announces, as a session pooler does.
type pidRewritingConn struct {
	net.Conn
	message []byte
	changed bool
}

func (c *pidRewritingConn) Read(p []byte) (int, error) {
	if len(c.message) == 0 {
		if c.changed {
			return c.Conn.Read(p)
		}
		header := make([]byte, 5)
		if _, err := io.ReadFull(c.Conn, header); err != nil {
			return 0, err
		}
		body := make([]byte, binary.BigEndian.Uint32(header[1:])-4)
		if _, err := io.ReadFull(c.Conn, body); err != nil {
			return 0, err
		}
		if c.changed = header[0] == 'K'; c.changed {
			body[0] ^= 0x40
		}
		c.message = append(header, body...)
	}
	n := copy(p, c.message)
	c.message = c.message[n:]
	return n, nil
}

func TestSessionPoolerListensLikeADirectConnection(t *testing.T) {
	t.Parallel()
	direct := postgrestest.New(t)
	cfg := direct.Config()
	dial := cfg.ConnConfig.DialFunc
	cfg.ConnConfig.TLSConfig, cfg.ConnConfig.Fallbacks = nil, nil
	cfg.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		return &pidRewritingConn{Conn: conn}, err
	}
	pool := livetest.Connect(t, cfg)
	if _, err := postgres.New(t.Context(), pool, postgres.Config{}); !errors.Is(err, postgres.ErrPooler) {
		t.Errorf("without the setting: got %v, want ErrPooler", err)
	}
	_, err := postgres.New(t.Context(), pool, postgres.Config{SessionPooler: true, TransactionPooler: true})
	if err == nil || !strings.Contains(err.Error(), "SessionPooler") {
		t.Errorf("with both settings: got %v, want an error that names SessionPooler", err)
	}
	livetest.Start(t, openStore(t, pool, postgres.Config{SessionPooler: true}).Run)
	livetest.Until(t, direct, "the store listens", "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND query LIKE 'LISTEN%')")
}
