package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/versions"
)

// Window describes a version of a projection of package window.
type Window struct {
	// Definition describes the windows for display. Do not parse it.
	Definition string `json:"definition"`
	// Watermark is zero if there is none yet.
	Watermark time.Time `json:"watermark,omitzero"`
	// Late counts the late events, up to 10,000. MoreLate reports that there are more.
	Late     int  `json:"late"`
	MoreLate bool `json:"more_late,omitempty"`
	// Unreadable reports that Watermark and Late are unknown: the role may not read the tables, or they do not exist yet.
	Unreadable bool `json:"unreadable,omitempty"`
}

const maxLate = 10_000

func (p *Projections) readWindow(ctx context.Context, b versions.Build) (*Window, error) {
	w := &Window{Definition: b.Fields[0]}
	var micros int64
	err := p.pool.QueryRow(ctx, fmt.Sprintf(`
SELECT coalesce((SELECT (state->>'watermark')::bigint FROM %s), 0), (SELECT count(*) FROM (SELECT FROM %s LIMIT $1) l)`,
		pgsql.Quote(b.Storage(), versions.WindowClock), pgsql.Quote(b.Storage(), b.Name+"_late")), maxLate+1).Scan(&micros, &w.Late)
	switch {
	case pgsql.IsMissing(err), pgsql.Is(err, pgsql.InsufficientPrivilege):
		w.Unreadable = true
	case err != nil:
		return nil, fmt.Errorf("read the windows of version %d: %w", b.Number(), err)
	case micros > 0:
		w.Watermark = time.UnixMicro(micros).UTC()
	}
	w.Late, w.MoreLate = min(w.Late, maxLate), w.Late > maxLate
	return w, nil
}
