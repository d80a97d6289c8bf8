package trickletest

import (
	"bufio"
	"encoding/binary"
	"io"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// Loss is the percentage of notifications that a node misses, although its listener stays connected.
type Loss int

// ForEachLoss runs test in parallel subtests with no, some and all notifications lost.
func ForEachLoss(t *testing.T, test func(*testing.T, Loss)) {
	for name, loss := range map[string]Loss{"notified": 0, "some lost": 50, "all lost": 100} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, loss)
		})
	}
}

// loseNotifications makes the connections of cfg drop each notification for which lose reports true.
func loseNotifications(cfg *pgconn.Config, lose func() bool) {
	build := cfg.BuildFrontend
	cfg.BuildFrontend = func(r io.Reader, w io.Writer) *pgproto3.Frontend {
		return build(&lossyReader{from: bufio.NewReader(r), lose: lose}, w)
	}
}

// lossyReader filters the messages of a server. A read may time out anywhere in a message, and the next continues there.
type lossyReader struct {
	from *bufio.Reader
	lose func() bool
	left int // bytes of the current message
	lost bool
}

func (r *lossyReader) Read(p []byte) (int, error) {
	const notificationResponse = 'A'
	for {
		if r.left == 0 {
			header, err := r.from.Peek(5)
			if err != nil {
				return 0, err
			}
			r.left = 1 + int(binary.BigEndian.Uint32(header[1:]))
			r.lost = header[0] == notificationResponse && r.lose()
		}
		if !r.lost {
			n, err := r.from.Read(p[:min(len(p), r.left)])
			r.left -= n
			return n, err
		}
		n, err := r.from.Discard(r.left)
		r.left -= n
		if err != nil {
			return 0, err
		}
	}
}
